# The agent and aggregator images. build.sh stages the binaries and their libraries in the build
# context.
FROM scratch AS tiercel-agent
COPY . /
ENTRYPOINT ["/usr/bin/tiercel-agent"]
CMD ["run"]

FROM scratch AS tiercel-aggregator
COPY . /
# A new volume inherits this directory's owner.
COPY --chown=65532:65532 var/lib/tiercel /var/lib/tiercel
USER 65532:65532
VOLUME /var/lib/tiercel/aggregator
ENTRYPOINT ["/usr/bin/tiercel-aggregator"]
CMD ["run"]
