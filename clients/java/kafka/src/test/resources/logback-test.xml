<configuration>
  <appender name="console" class="ch.qos.logback.core.ConsoleAppender">
    <encoder><pattern>%level %logger: %message%n</pattern></encoder>
  </appender>
  <!-- Spring Kafka logs each failure that a test causes. -->
  <logger name="org.springframework.kafka" level="OFF"/>
  <root level="ERROR"><appender-ref ref="console"/></root>
</configuration>
