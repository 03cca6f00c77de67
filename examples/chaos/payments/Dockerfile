# The context is the repository's root, because of the .proto files.
ARG PYTHON_IMAGE=python:3.14-slim
FROM ${PYTHON_IMAGE}
WORKDIR /app
RUN pip install --no-cache-dir --quiet 'grpcio-tools>=1.66' 'psycopg[binary]>=3.2'
COPY proto /proto
RUN python -m grpc_tools.protoc -I/proto --python_out=. --grpc_python_out=. \
    ottla/v1/common.proto ottla/v1/log.proto ottla/v1/messaging.proto
COPY examples/chaos/payments/payments.py .
RUN chmod 644 payments.py
USER nobody
CMD ["python", "-u", "payments.py"]
