/* Gives a server the latency of a cloud volume: each read of an InnoDB page and each sync takes a millisecond longer. The waits of
 * different threads overlap, as requests to a network volume do. scripts/lib/bench-large loads it with LD_PRELOAD. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <unistd.h>

enum { LATENCY_US = 1000, PAGE_BYTES = 16384 };

#define DELAY_READ(name)                                                    \
    ssize_t name(int fd, void *buffer, size_t size, off_t offset) {         \
        static ssize_t (*real)(int, void *, size_t, off_t);                 \
        if (!real) real = dlsym(RTLD_NEXT, #name);                          \
        if (size == PAGE_BYTES) usleep(LATENCY_US);                         \
        return real(fd, buffer, size, offset);                              \
    }

#define DELAY_SYNC(name)                                                    \
    int name(int fd) {                                                      \
        static int (*real)(int);                                            \
        if (!real) real = dlsym(RTLD_NEXT, #name);                          \
        usleep(LATENCY_US);                                                 \
        return real(fd);                                                    \
    }

DELAY_READ(pread)
DELAY_READ(pread64)
DELAY_SYNC(fsync)
DELAY_SYNC(fdatasync)
