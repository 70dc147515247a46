# Builds Quorate from source, into an image that contains only one static binary:
#
#   docker build -t quorate:local .
#
# Where no base image can be pulled, deploy/docker/prebuilt.Dockerfile packs a binary
# that was built outside. Keep the last stage the same in both.

FROM golang:1.26 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG VERSION=dev
RUN CGO_ENABLED=0 go build -trimpath -tags grpcnotrace -ldflags "-s -w -X main.release=${VERSION}" -o /quorate ./cmd/quorate

FROM scratch
COPY --from=build /quorate /quorate
COPY --chown=65532:65532 deploy/docker/data/ /data/
COPY --chown=65532:65532 deploy/docker/data/ /secret/
COPY --chown=65532:65532 deploy/docker/data/ /tokens/
USER 65532:65532
VOLUME /data
EXPOSE 7001 7101
ENV QUORATE_DATA_DIR=/data
HEALTHCHECK --interval=5s --timeout=3s --start-period=20s --retries=3 CMD ["/quorate", "health"]
ENTRYPOINT ["/quorate"]
CMD ["serve"]
