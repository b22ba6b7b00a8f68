# An image that contains only the skerry binary and its licence notices, without a shell or libraries.
#
#   docker build -f deploy/docker/Dockerfile -t skerry .
#   docker run -p 9095:9095 -p 9096:9096 -v skerry:/data -v profiles:/bucket skerry \
#     serve -data-dir=/data -grpc.address=:9095 -http.address=:9096 -storage.filesystem.dir=/bucket
#
# Build from a git checkout, so that `skerry version` reports the commit. The same commit gives the same binary.

FROM golang:1.27-bookworm AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
# The binary is static but uses cgo, so that block caches are allocated outside of Go's heap.
RUN GOWORK=off CGO_ENABLED=1 go build -trimpath -buildvcs=true -tags netgo,osusergo \
      -ldflags '-s -w -buildid= -linkmode external -extldflags "-static -Wl,--build-id=none"' -o /out/skerry ./cmd/skerry \
 && deploy/packages/notices /out/skerry > /out/notices \
 && mkdir /out/data \
 && echo 'nobody:x:65534:65534:nobody:/data:/usr/bin/skerry' > /out/passwd

FROM scratch
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /usr/share/doc/ca-certificates/copyright /usr/share/doc/ca-certificates/
COPY --from=build /src/LICENSE /usr/share/doc/skerry/copyright
COPY --from=build /out/notices /usr/share/skerry/THIRD-PARTY-NOTICES
COPY --from=build /out/passwd /etc/passwd
COPY --from=build /out/skerry /usr/bin/skerry
COPY --from=build --chown=65534:65534 /out/data /data
# A mount point for a file system bucket. A new volume inherits its owner from this directory.
COPY --from=build --chown=65534:65534 /out/data /bucket
USER 65534:65534
WORKDIR /data
VOLUME /data
EXPOSE 9095 9096 9097 9099
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/bin/skerry"]
# A single server that the host can reach. It refuses to start until you repeat these arguments with storage settings, because
# only you know Pyroscope's bucket. For a cluster, pass other arguments: node, router or init.
CMD ["serve", "-data-dir=/data", "-grpc.address=:9095", "-http.address=:9096"]
