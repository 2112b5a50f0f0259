spring.application.name: checkout-spring
spring.main.banner-mode: "off"
logging.level.root: warn
server.address: 127.0.0.1
server.port: ${PORT}

brama:
  # The services in other languages share this circuit, so it has no scope.
  scope: ""
  breakers.payments: no-policy
  unreachable-after: 30s
