"""Builds and runs the Spring Boot application of a guide."""

import re

from tests.support.java.build import installed, maven
from tests.support.java.processes import GROUP, LONG_LEASE, TERMINATED, one_node, until_printed
from tests.support.releases.sdk_programs import code_blocks
from tools.conformance.java import SDK

SPRING_POM = """\
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>org.springframework.boot</groupId>
    <artifactId>spring-boot-starter-parent</artifactId>
    <version>{boot}</version>
  </parent>
  <artifactId>shop</artifactId>
  <properties>
    <grpc-java.version>{grpc}</grpc-java.version>
  </properties>
  <dependencies>
    <dependency>
      <groupId>org.springframework.boot</groupId>
      <artifactId>spring-boot-starter-web</artifactId>
    </dependency>
    <dependency>
      <groupId>invalid.coord</groupId>
      <artifactId>coord</artifactId>
      <version>{version}</version>
    </dependency>
  </dependencies>
  <build>
    <finalName>shop</finalName>
    <plugins>
      <plugin>
        <groupId>org.springframework.boot</groupId>
        <artifactId>spring-boot-maven-plugin</artifactId>
      </plugin>
    </plugins>
  </build>
</project>
"""


async def check_spring_boot_application(guide, boot, tmp_path, stack, start, jars):
    source = tmp_path / "shop/src/main/java/shop/Shop.java"
    source.parent.mkdir(parents=True)
    source.write_text(next(one for one in code_blocks(guide, "java") if "package shop;" in one))
    own_grpc = re.search("<grpc.version>(.*?)<", (SDK / "pom.xml").read_text())[1]
    with installed(jars) as version:
        pom = SPRING_POM.format(boot=boot, version=version, grpc=own_grpc)
        (tmp_path / "shop/pom.xml").write_text(pom)
        maven("package", cwd=tmp_path / "shop")
    # With this hold, only a member that has left hands over.
    cluster = await one_node(stack, tmp_path, LONG_LEASE + GROUP + 'hold = "5m"\n')

    def instance(name):
        options = ("--server.address=127.0.0.1", "--server.port=0", "--report.cron=* * * * * *")
        jar = tmp_path / "shop/target/shop.jar"
        return start(cluster, "-jar", jar, *options, COORD_GROUP="payments", COORD_MEMBER=name)

    first = await instance("a")
    await until_printed(first, "sending the report")
    term = await until_printed(first, "billing under")
    second = await instance("b")
    await until_printed(second, "joined the group")
    first.terminate()
    assert await until_printed(second, "billing under") > term
    second.terminate()
    assert b"sending the report" not in await second.stdout.read()
    log = (await first.stdout.read()).decode()
    print(log)
    assert await first.wait() == TERMINATED
    assert log.index("billing has stopped") < log.index("Commencing graceful shutdown")
    assert not re.search("ERROR|Exception|memory leak|sending the report", log)
