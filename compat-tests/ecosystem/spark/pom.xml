<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>chronosdb.ecosystem</groupId>
  <artifactId>spark</artifactId>
  <version>1</version>
  <!-- The libraries of the job in docs/frameworks/spark.md, and a Spark that runs in the job's process. -->
  <properties><spark.version>4.3.0</spark.version></properties>
  <dependencies>
    <dependency><groupId>org.apache.spark</groupId><artifactId>spark-sql_2.13</artifactId><version>${spark.version}</version></dependency>
    <dependency><groupId>org.apache.spark</groupId><artifactId>spark-sql-kafka-0-10_2.13</artifactId><version>${spark.version}</version></dependency>
  </dependencies>
</project>
