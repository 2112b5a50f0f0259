spring:
  main.banner-mode: "off"
  cloud.openfeign.circuitbreaker.enabled: true
  cloud.gateway.server.webflux.enabled: false
  lifecycle.timeout-per-shutdown-phase: 4m
  mvc.async.request-timeout: 4m
server:
  address: 127.0.0.1
  port: 0
management:
  endpoints.web.exposure.include: "*"
  endpoint.health.show-details: always
  health.circuitbreakers.enabled: true

# The tests assert no times, so a slow machine must not make a process decide alone.
brama:
  timeout: 4m
  acquire-timeout: 4m
  unreachable-after: 4m
  breakers:
    alone: local
    search: adaptive
    managed: no-policy

resilience4j:
  timelimiter:
    configs.default.timeoutDuration: 4m
    instances.hanging.timeoutDuration: 500ms
  circuitbreaker:
    configs:
      default:
        registerHealthIndicator: true
        slidingWindowSize: 4
        minimumNumberOfCalls: 4
        permittedNumberOfCallsInHalfOpenState: 1
        waitDurationInOpenState: 1h
        ignoreExceptions: java.lang.IllegalArgumentException
    instances:
      bank.baseConfig: default
      fragile:
        allowHealthIndicatorToFail: true
        slidingWindowSize: 1
