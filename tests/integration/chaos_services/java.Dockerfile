# Stands in for the images of Maven and Java, so that the test needs no further image from a registry.
FROM python:3.14-slim
# Debian's packages are too old, so the test supplies the machine's own installations.
COPY java /opt/java
COPY maven /opt/maven
ENV PATH=/opt/java/bin:/opt/maven/bin:$PATH
