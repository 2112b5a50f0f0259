package main

import (
	"context"
	"errors"
	"io"
	"iter"
	"net/http"

	brama "brama.example/brama.git/clients/go"
	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/google/go-github/v94/github"
	"github.com/sashabaranov/go-openai"
	"github.com/stripe/stripe-go/v87"
)

type guardedCall func(ctx context.Context, circuit *brama.Circuit, stream bool) error

var libraries = map[string]struct {
	api     string
	streams bool
	connect func(address string, web *http.Client) guardedCall
}{
	"aws-sdk-go-v2": {api: "dynamodb", connect: connectDynamoDB},
	"go-github":     {api: "github", connect: connectGitHub},
	"go-openai":     {api: "openai", connect: connectOpenAI, streams: true},
	"stripe-go":     {api: "stripe", connect: connectStripe},
	"Transport":     {api: "plain", connect: connectTransport},
}

func guarded[T any](work func(context.Context) (T, error)) guardedCall {
	return func(ctx context.Context, circuit *brama.Circuit, _ bool) error {
		_, err := brama.Execute(ctx, circuit, work)
		return err
	}
}

// plainBodies hides the method WriteTo of AWS's request bodies. It fails once the response has
// begun, so after a very quick answer net/http would close the connection.
type plainBodies struct{ web *http.Client }

func (p plainBodies) Do(request *http.Request) (*http.Response, error) {
	request.Body = struct{ io.ReadCloser }{request.Body}
	return p.web.Do(request)
}

// connectDynamoDB loads no configuration, so the SDK looks up no metadata.
func connectDynamoDB(address string, web *http.Client) guardedCall {
	client := dynamodb.New(dynamodb.Options{
		BaseEndpoint: &address, Region: "us-east-1", HTTPClient: plainBodies{web}, Retryer: aws.NopRetryer{},
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: "dummy", SecretAccessKey: "dummy"}, nil
		}),
	})
	key := map[string]types.AttributeValue{"id": &types.AttributeValueMemberS{Value: "1"}}
	return guarded(func(ctx context.Context) (*dynamodb.GetItemOutput, error) {
		return client.GetItem(ctx, &dynamodb.GetItemInput{TableName: aws.String("orders"), Key: key})
	})
}

func connectGitHub(address string, web *http.Client) guardedCall {
	// After a refusal, the library would otherwise refuse all calls itself until Retry-After.
	client, err := github.NewClient(
		github.WithTransport(web.Transport), github.WithTimeout(web.Timeout), github.WithAuthToken("dummy"),
		github.WithURLs(new(address+"/"), nil), github.WithDisableRateLimitCheck(),
	)
	if err != nil {
		panic(err)
	}
	return guarded(func(ctx context.Context) (*github.Repository, error) {
		repository, _, err := client.Repositories.Get(ctx, "acme", "shop")
		return repository, err
	})
}

func connectOpenAI(address string, web *http.Client) guardedCall {
	config := openai.DefaultConfig("dummy")
	config.BaseURL, config.HTTPClient = address+"/v1", web
	client := openai.NewClientWithConfig(config)
	question := openai.ChatCompletionRequest{
		Model: "model", Messages: []openai.ChatCompletionMessage{{Role: openai.ChatMessageRoleUser, Content: "Hello"}},
	}
	return func(ctx context.Context, circuit *brama.Circuit, stream bool) error {
		if !stream {
			return circuit.Do(ctx, func(ctx context.Context) error {
				_, err := client.CreateChatCompletion(ctx, question)
				return err
			})
		}
		for _, err := range brama.Stream(ctx, circuit, func(ctx context.Context) iter.Seq2[openai.ChatCompletionStreamResponse, error] {
			return brama.Receive(client.CreateChatCompletionStream(ctx, question))
		}) {
			if err != nil {
				return err
			}
		}
		return nil
	}
}

func connectStripe(address string, web *http.Client) guardedCall {
	client := stripe.NewClient("sk_test_dummy", stripe.WithBackends(stripe.NewBackendsWithConfig(&stripe.BackendConfig{
		URL: &address, HTTPClient: web, MaxNetworkRetries: stripe.Int64(0), EnableTelemetry: stripe.Bool(false),
		LeveledLogger: &stripe.LeveledLogger{Level: stripe.LevelNull},
	})))
	return guarded(func(ctx context.Context) (*stripe.PaymentIntent, error) {
		return client.V1PaymentIntents.Create(ctx, &stripe.PaymentIntentCreateParams{
			Amount: stripe.Int64(100), Currency: stripe.String("eur"),
		})
	})
}

func connectTransport(address string, web *http.Client) guardedCall {
	return func(_ context.Context, circuit *brama.Circuit, _ bool) error {
		client := http.Client{Transport: &brama.Transport{Circuit: circuit, Base: web.Transport}, Timeout: web.Timeout}
		response, err := client.Get(address)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if _, err = io.Copy(io.Discard, response.Body); err == nil && response.StatusCode != http.StatusOK {
			return errors.New(response.Status)
		}
		return err
	}
}
