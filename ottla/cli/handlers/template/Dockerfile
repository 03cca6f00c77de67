# The image of the nodes has Python and Ottla. Build it once in Ottla's repository: docker build -t ottla .
FROM ottla
USER root
WORKDIR /service
COPY requirements.txt .
RUN pip install --no-cache-dir --quiet -r requirements.txt
COPY app.py .
# COPY keeps the modes of your files, which may be readable only by you.
RUN chmod -R a+rX .
USER 999:999
# The base image has a health check for nodes.
HEALTHCHECK NONE
CMD ["run", "app:app"]
