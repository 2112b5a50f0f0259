<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>

  <parent>
    <groupId>brama</groupId>
    <artifactId>brama-integration</artifactId>
    <version>0.15.0</version>
  </parent>
  <artifactId>brama-integration-boot4</artifactId>

  <!-- `check spring-versions` sets others. -->
  <properties>
    <tested.boot>4.0.10</tested.boot>
    <tested.cloud>2025.1.5</tested.cloud>
    <tested.resilience4j>${resilience4j.version}</tested.resilience4j>
    <tested.module>resilience4j-spring-boot4</tested.module>
  </properties>
</project>
