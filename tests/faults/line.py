"""line.py DEVICE BYTES_PER_SECOND DELAY_MS LOSS_PERCENT: delays and drops the IP packets that are routed into a TUN device.

The model is that of tests/support/emulated_link.rs, which relays datagrams and so cannot lose a TCP segment. Unlike netem, this
needs no kernel module. The rate includes the headers of IP, UDP and TCP.
"""

import collections
import fcntl
import os
import random
import struct
import sys
import time

TUNSETIFF = 0x400454CA
TUN_WITHOUT_PACKET_INFO = 0x1001
QUEUE_SECONDS = 0.030
TICK_SECONDS = 0.0005

rate = float(sys.argv[2])
delay = float(sys.argv[3]) / 1000
loss = float(sys.argv[4]) / 100
device = open(os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK), "r+b", buffering=0)
fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", sys.argv[1].encode(), TUN_WITHOUT_PACKET_INFO))
random.seed(1)

# Both are indexed by the destination's /24 network, and so by direction.
free_at = collections.defaultdict(float)
in_flight = collections.defaultdict(collections.deque)
while True:
    now = time.monotonic()
    while packet := device.read(2048):
        site = packet[16:19]
        starts = max(now, free_at[site])
        if random.random() >= loss and starts - now <= QUEUE_SECONDS:
            free_at[site] = starts + len(packet) / rate
            in_flight[site].append((free_at[site] + delay, packet))
    for queue in in_flight.values():
        while queue and queue[0][0] <= now:
            device.write(queue.popleft()[1])
    time.sleep(TICK_SECONDS)
