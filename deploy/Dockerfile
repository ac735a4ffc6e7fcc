# The image of one member:    make image
# A cluster of three members: deploy/helm, or deploy/compose.yaml

# This image has a C compiler, which makes raftkv faster.
FROM python:3.12 AS build
COPY . /source
ENV PIP_CONSTRAINT=/source/constraints.txt
RUN pip install --no-cache-dir hatchling cython packaging \
    && pip wheel --no-cache-dir --no-build-isolation --wheel-dir /wheels "/source[s3,age,kubernetes]"

FROM python:3.12-slim
RUN --mount=type=bind,from=build,source=/wheels,target=/wheels \
    pip install --no-cache-dir --no-index --find-links /wheels "raftkv[s3,age,kubernetes]" \
    && groupadd --system --gid 999 raftkv \
    && useradd --system --uid 999 --gid 999 --home-dir /data raftkv \
    && install -d -o raftkv -g raftkv /data /secret
# Kubernetes needs the number to know that this is not root.
USER 999:999
WORKDIR /data
VOLUME /data

# A container only has the ports that somebody publishes, so clients may use all its addresses. Protected mode is
# off, as in the image of Redis: it would refuse everybody outside the container. So set a password, or publish the port
# for this machine only (-p 127.0.0.1:7001:7001).
ENV RAFTKV_NODE_DATA_DIR=/data/member \
    RAFTKV_CLIENT_HOST=0.0.0.0 \
    RAFTKV_CLIENT_PROTECTED_MODE=false
EXPOSE 7001 8001

# Without a password, the answer to PING is an error. The member lives all the same.
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["python", "-c", \
    "import socket; s = socket.create_connection(('127.0.0.1', 7001), 3); s.sendall(b'PING\\r\\n'); assert s.recv(1)"]

ENTRYPOINT ["raftkv"]
CMD ["serve"]
