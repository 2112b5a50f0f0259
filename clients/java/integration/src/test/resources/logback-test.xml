<configuration>
  <appender name="console" class="ch.qos.logback.core.ConsoleAppender">
    <filter class="ch.qos.logback.classic.filter.ThresholdFilter"><level>ERROR</level></filter>
    <encoder><pattern>%level %logger: %message%n</pattern></encoder>
  </appender>
  <logger name="brama" level="INFO"/>
  <logger name="org.springframework.boot.diagnostics" level="OFF"/>
  <!-- Gateway logs each failure that a test causes. -->
  <logger name="org.springframework.web.HttpLogging" level="OFF"/>
  <logger name="org.springframework.boot.autoconfigure.web.reactive.error" level="OFF"/>
  <logger name="org.springframework.boot.webflux.autoconfigure.error" level="OFF"/>
  <root level="ERROR"><appender-ref ref="console"/></root>
</configuration>
