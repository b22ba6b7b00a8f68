# Values for Pyroscope's Helm chart: its components use Skerry, and its own metastore is turned off.
# This assumes that both releases are in one namespace, and that Skerry's release is named skerry.
# If v1 has stored profiles, also set architecture.storage.v1 to true. The chart then adds the components that read them.
architecture:
  microservices:
    enabled: true
    v2:
      metastore: null
pyroscope:
  extraArgs:
    # Pyroscope's chart sets NAMESPACE_FQDN.
    metastore.address: kubernetes:///skerry.$(NAMESPACE_FQDN):9095
