# Stands in for the images of Maven and Java, so that the test needs no further image from a registry.
FROM python:3.14-slim
# Maven must trust the same certificates as the base image. The package of certificates would replace their file.
RUN cp /etc/ssl/certs/ca-certificates.crt /tmp/trusted.pem \
 && csplit --quiet --elide-empty-files --prefix /usr/local/share/ca-certificates/base- --suffix-format %03d.crt \
    /tmp/trusted.pem '/BEGIN CERTIFICATE/' '{*}' \
 && update-ca-certificates \
 && apt-get update -qq \
 && apt-get install -y -qq --no-install-recommends default-jdk-headless maven >/dev/null
