<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>

  <parent>
    <groupId>brama</groupId>
    <artifactId>brama-integration</artifactId>
    <version>0.15.0</version>
  </parent>
  <artifactId>brama-integration-boot4</artifactId>
</project>
