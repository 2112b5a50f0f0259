spring:
  main.banner-mode: "off"
  kafka.consumer.auto-offset-reset: earliest

# The configuration of Resilience4j's own demo, with a wait of 10 s.
resilience4j.circuitbreaker.instances.shipping:
  slidingWindowSize: 10
  minimumNumberOfCalls: 5
  permittedNumberOfCallsInHalfOpenState: 3
  automaticTransitionFromOpenToHalfOpenEnabled: true
  waitDurationInOpenState: 10s
