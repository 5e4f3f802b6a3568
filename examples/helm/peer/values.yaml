# Install one release per site. See docs/guides/kubernetes.md.

# Required. The project publishes no image: build one with scripts/package, and push it to your registry.
image: ""

replicas: 2

# The name of this site, which placement constraints see as ${node.datacenter}.
datacenter: dc1

# Peers of other sites, as HOST or HOST:PORT. The pods of this release find each other through their Service.
seeds: []

# An existing Secret whose cluster.key entry holds the key that `peer keygen` generated.
keySecret: peer-key

# Optional. An existing Secret whose entries become environment variables: the PEER_SECRET_* variables of docs/operations/secrets.md.
passwordSecret: ""

# Use the node's address instead of the pod's. Enable this if the other sites can reach nodes but not pods.
hostNetwork: false

storage:
  size: 10Gi
  # Empty selects the default storage class.
  className: ""

resources:
  requests:
    cpu: 500m
    memory: 256Mi

# Appended to cluster.toml, for tables such as [limits], [link.NAME] and [receiver.NAME].
extraConfig: ""
