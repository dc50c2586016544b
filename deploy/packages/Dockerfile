# The images of both programs. The build context is a directory with the programs and their libraries: see build.sh.
FROM scratch AS tiercel-agent
COPY . /
ENTRYPOINT ["/usr/bin/tiercel-agent"]
CMD ["run"]

FROM scratch AS tiercel-aggregator
COPY . /
# A new volume takes over the owner of the directory.
COPY --chown=65532:65532 var/lib/tiercel /var/lib/tiercel
USER 65532:65532
VOLUME /var/lib/tiercel/aggregator
ENTRYPOINT ["/usr/bin/tiercel-aggregator"]
CMD ["run"]
