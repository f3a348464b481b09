# One image for each extra of kibubu-host (docs/operate/hosts/containers.md). From the root of the repository:
#   docker build -f deploy/Dockerfile --build-arg EXTRAS=node -t kibubu-node:0.4.0 .
FROM scratch AS source
COPY . /

FROM python:3.14-slim-bookworm
# restic stores the backups of the ledger and of the console, and curl runs the health checks of compose.yaml.
# `kibubu host install BUNDLE --root /config` needs no root, and its files appear where a host has them.
RUN apt-get update && apt-get install -y --no-install-recommends curl restic && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 10001 --user-group --home-dir /var/lib/kibubu --shell /usr/sbin/nologin kibubu \
    && install -d -o kibubu -g kibubu -m 700 /backup /config /var/lib/kibubu \
    && ln -s /config/etc/kibubu /etc/kibubu \
    && python -m venv /opt/kibubu/current
ENV PATH=/opt/kibubu/current/bin:$PATH KIBUBU_CACHE=/var/lib/kibubu/cache PYTHONUNBUFFERED=1 OPENBLAS_NUM_THREADS=1
ARG EXTRAS=node,edge,fraud
# The sources are only mounted, so they do not become part of the image.
RUN --mount=type=bind,from=source,target=/source \
    sed -n 's/^\([a-z].*\) \\$/\1/p' /source/requirements.lock > /tmp/versions.txt \
    && pip install --no-cache-dir -c /tmp/versions.txt "/source/deploy/packaging/host[$EXTRAS]" \
    && rm /tmp/versions.txt
# With the compiled kernels in the image, a node starts in seconds.
RUN KIBUBU_CACHE=/tmp/kernels python -m cluster.kernels && rm -rf /tmp/kernels
USER 10001:10001
CMD ["kibubu", "--help"]
