# `make docker-build` builds the images roost and fnlb with a Docker daemon. `make image` builds the same images without a daemon.
FROM --platform=$BUILDPLATFORM golang:1.27.5 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG TARGETOS=linux TARGETARCH
RUN CGO_ENABLED=0 GOOS=$TARGETOS GOARCH=$TARGETARCH go build -trimpath -ldflags '-s -w' -o /root-fs/usr/bin/roost ./cmd/roost
# The container's user can write only here.
RUN cd /root-fs && ln -s roost usr/bin/fnlb && mkdir -p etc tmp var/lib/roost \
 && printf 'root:x:0:\nroost:x:65532:\n' >etc/group \
 && printf 'root:x:0:0:root:/:/usr/bin/nologin\nroost:x:65532:65532:roost:/var/lib/roost:/usr/bin/nologin\n' >etc/passwd \
 && chown 65532:65532 tmp var/lib/roost && chmod 1777 tmp && chmod 0700 var/lib/roost

FROM scratch AS base
COPY --from=build /root-fs/ /
USER 65532:65532
ENV PATH=/usr/bin STATE_DIRECTORY=/var/lib/roost
WORKDIR /

FROM base AS fnlb
EXPOSE 8081
ENTRYPOINT ["/usr/bin/roost", "fnlb"]

FROM base AS roost
EXPOSE 8080
HEALTHCHECK --interval=10s --timeout=10s --start-period=30s CMD ["/usr/bin/roost", "status", "--quiet"]
ENTRYPOINT ["/usr/bin/roost"]
