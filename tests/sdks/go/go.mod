module brama.example/brama.git/tests/sdks/go

go 1.23.0

require (
	brama.example/brama.git/clients/go v0.0.0
	github.com/aws/aws-sdk-go-v2 v1.41.0
	github.com/aws/aws-sdk-go-v2/service/dynamodb v1.53.5
	github.com/google/go-github/v74 v74.0.0
	github.com/sashabaranov/go-openai v1.41.2
	github.com/stripe/stripe-go/v76 v76.25.0
)

require (
	github.com/aws/aws-sdk-go-v2/internal/configsources v1.4.16 // indirect
	github.com/aws/aws-sdk-go-v2/internal/endpoints/v2 v2.7.16 // indirect
	github.com/aws/aws-sdk-go-v2/service/internal/accept-encoding v1.13.4 // indirect
	github.com/aws/aws-sdk-go-v2/service/internal/endpoint-discovery v1.11.16 // indirect
	github.com/aws/smithy-go v1.24.0 // indirect
	github.com/google/go-querystring v1.1.0 // indirect
)

replace brama.example/brama.git/clients/go => ../../../clients/go
