# Settings of this node. For the full list, run: skerry help node
data-dir: /var/lib/skerry

# The addresses for clients, which are Pyroscope's components and the skerry command.
grpc.address: 127.0.0.1:9095
http.address: 127.0.0.1:9096

# For a cluster, set this machine's addresses, and list all nodes under join.
# node.address: node-1:9097
# raft.address: node-1:9099
# join: node-1:9097,node-2:9097,node-3:9097
# zone: rack-1

# Pyroscope's bucket.
# storage.backend: s3
# storage.s3.endpoint: s3.eu-central-1.amazonaws.com
# storage.s3.bucket-name: profiles
