# One image for each extra of kibubu-host (docs/operate/hosts/containers.md). From the root of the repository:
#   docker build -f deploy/Dockerfile --build-arg EXTRAS=node -t kibubu-node:0.2.0 .
FROM python:3.13-slim-bookworm AS build
ARG EXTRAS=node,edge,fraud
WORKDIR /source
COPY . .
RUN sed -n 's/^\([a-z].*\) \\$/\1/p' requirements.lock > /tmp/versions.txt \
    && python -m venv /opt/kibubu/current \
    && /opt/kibubu/current/bin/pip install --no-cache-dir -c /tmp/versions.txt "./packaging/host[$EXTRAS]"

FROM python:3.13-slim-bookworm
# restic stores the backups of the ledger and of the console.
RUN apt-get update && apt-get install -y --no-install-recommends restic && rm -rf /var/lib/apt/lists/*
# `kibubu host install BUNDLE --root /config` needs no root, and its files appear where a host has them.
RUN useradd --uid 10001 --user-group --home-dir /var/lib/kibubu --shell /usr/sbin/nologin kibubu \
    && install -d -o kibubu -g kibubu -m 700 /backup /config /var/lib/kibubu \
    && ln -s /config/etc/kibubu /etc/kibubu
COPY --from=build /opt/kibubu /opt/kibubu
ENV PATH=/opt/kibubu/current/bin:$PATH KIBUBU_CACHE=/var/lib/kibubu/cache PYTHONUNBUFFERED=1 OPENBLAS_NUM_THREADS=1
USER 10001:10001
CMD ["kibubu", "--help"]
