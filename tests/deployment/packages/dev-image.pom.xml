<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>casemate</groupId>
  <artifactId>recipes</artifactId>
  <version>0</version>
  <description>The class path of the recipes' Java program</description>
  <dependencies>
    <dependency>
      <groupId>software.amazon.awssdk</groupId>
      <artifactId>kms</artifactId>
      <version>2.31.0</version>
    </dependency>
  </dependencies>
</project>
