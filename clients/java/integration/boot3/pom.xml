<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>

  <parent>
    <groupId>brama</groupId>
    <artifactId>brama-integration</artifactId>
    <version>0.15.0</version>
  </parent>
  <artifactId>brama-integration-boot3</artifactId>

  <!-- The oldest Boot that the starter supports, with the Resilience4j of its Spring Cloud. -->
  <properties>
    <tested.boot>3.5.16</tested.boot>
    <tested.cloud>2025.0.0</tested.cloud>
    <tested.resilience4j>2.2.0</tested.resilience4j>
    <tested.module>resilience4j-spring-boot3</tested.module>
  </properties>

  <dependencies>
    <!-- The tests in `kafka` use the latest Boot. With this, each application here creates the
         starter's error handler, and fails to start if that needs a newer Spring Kafka. -->
    <dependency>
      <groupId>org.springframework.kafka</groupId>
      <artifactId>spring-kafka</artifactId>
    </dependency>
  </dependencies>
</project>
