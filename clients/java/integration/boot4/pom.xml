<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>

  <parent>
    <groupId>brama</groupId>
    <artifactId>brama-integration</artifactId>
    <version>0.8.0</version>
  </parent>
  <artifactId>brama-integration-boot4</artifactId>

  <!-- `check spring-versions` sets others. -->
  <properties>
    <boot4.version>4.0.10</boot4.version>
    <boot4.cloud>2025.1.5</boot4.cloud>
    <boot4.resilience4j>${resilience4j.version}</boot4.resilience4j>
    <boot4.module>resilience4j-spring-boot4</boot4.module>
  </properties>

  <dependencyManagement>
    <dependencies>
      <dependency>
        <groupId>io.github.resilience4j</groupId>
        <artifactId>resilience4j-bom</artifactId>
        <version>${boot4.resilience4j}</version>
        <type>pom</type>
        <scope>import</scope>
      </dependency>
      <dependency>
        <groupId>org.springframework.boot</groupId>
        <artifactId>spring-boot-dependencies</artifactId>
        <version>${boot4.version}</version>
        <type>pom</type>
        <scope>import</scope>
      </dependency>
      <dependency>
        <groupId>org.springframework.cloud</groupId>
        <artifactId>spring-cloud-dependencies</artifactId>
        <version>${boot4.cloud}</version>
        <type>pom</type>
        <scope>import</scope>
      </dependency>
    </dependencies>
  </dependencyManagement>

  <dependencies>
    <dependency>
      <groupId>io.github.resilience4j</groupId>
      <artifactId>${boot4.module}</artifactId>
      <version>${boot4.resilience4j}</version>
    </dependency>
  </dependencies>
</project>
