ARG MAVEN_IMAGE=maven:3-eclipse-temurin-25
ARG JAVA_IMAGE=eclipse-temurin:25-jre

FROM ${MAVEN_IMAGE} AS build
WORKDIR /src
# The first build has no sources, so a change of the code does not repeat its downloads.
COPY pom.xml .
RUN mvn --batch-mode --quiet package -Dstart-class=none && rm -r target
COPY src src
RUN mvn --batch-mode --quiet package \
 && java -Djarmode=tools -jar target/billing-1.jar extract --destination /app

FROM ${JAVA_IMAGE}
COPY --from=build /app /app
WORKDIR /app
# The test restarts the service often. These options and an archive of its classes shorten the start.
ENV JDK_JAVA_OPTIONS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx128m"
RUN java -Xshare:dump >/dev/null \
 && java -XX:ArchiveClassesAtExit=classes.jsa -Dspring.context.exit=onRefresh -jar billing-1.jar >/dev/null
USER nobody
CMD ["java", "-XX:SharedArchiveFile=classes.jsa", "-jar", "billing-1.jar"]
