<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>casemate</groupId>
  <artifactId>own-signers</artifactId>
  <version>0</version>
  <description>The class path of Clients.java</description>
  <dependencies>
    <dependency>
      <groupId>io.kroxylicious</groupId>
      <artifactId>kroxylicious-kms-provider-aws-kms</artifactId>
      <version>0.12.0</version>
    </dependency>
    <dependency>
      <groupId>net.jsign</groupId>
      <artifactId>jsign-crypto</artifactId>
      <version>7.4</version>
    </dependency>
  </dependencies>
</project>
