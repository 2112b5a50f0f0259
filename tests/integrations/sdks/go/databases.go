package main

import (
	"context"
	"database/sql"
	"fmt"
	"net/url"
	"time"

	brama "brama.example/brama.git/clients/go"
	"github.com/jackc/pgx/v5"
	"github.com/redis/go-redis/v9"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"
)

const withoutTLS = "?sslmode=disable"

// A database is a library that connects for each call.
type database struct {
	api string
	run func(context.Context, *request) error
}

var databases = map[string]database{
	"pgx":               {"postgres", queryPgx},
	"gorm":              {"postgres", queryGorm},
	"go-redis":          {"redis", withRedis(sendCommand)},
	"go-redis-pipeline": {"redis", withRedis(sendPipeline)},
}

func (d database) call(ctx context.Context, circuit *brama.Circuit, r *request) (answer, error) {
	if address, err := url.Parse(r.URL); err != nil || address.Hostname() != "127.0.0.1" || address.RawQuery != "" {
		return nil, fmt.Errorf("%q is not on the loopback interface", r.URL)
	}
	return resultOf(circuit.Do(ctx, func(ctx context.Context) error { return d.run(ctx, r) })), nil
}

func queryPgx(ctx context.Context, r *request) error {
	connection, err := pgx.Connect(ctx, r.URL+withoutTLS)
	if err != nil {
		return err
	}
	defer connection.Close(ctx)
	return connection.QueryRow(ctx, r.Statement).Scan(new(int))
}

// queryGorm lets gorm replace the errors of constraints with its own, which have no SQLSTATE.
func queryGorm(ctx context.Context, r *request) error {
	pool, err := sql.Open("pgx", r.URL+withoutTLS)
	if err != nil {
		return err
	}
	defer pool.Close()
	db, err := gorm.Open(postgres.New(postgres.Config{Conn: pool}), &gorm.Config{Logger: logger.Discard, TranslateError: true})
	if err != nil {
		return err
	}
	var item struct{ ID int }
	return db.WithContext(ctx).Raw(r.Statement).Take(&item).Error
}

func withRedis(send func(context.Context, *redis.Client, []any) error) func(context.Context, *request) error {
	return func(ctx context.Context, r *request) error {
		options, err := redis.ParseURL(r.URL)
		if err != nil {
			return err
		}
		options.MaxRetries, options.ReadTimeout = -1, time.Duration(r.TimeoutMs)*time.Millisecond
		client := redis.NewClient(options)
		defer client.Close()
		return send(ctx, client, r.Command)
	}
}

func sendCommand(ctx context.Context, client *redis.Client, command []any) error {
	return client.Do(ctx, command...).Err()
}

func sendPipeline(ctx context.Context, client *redis.Client, command []any) error {
	pipeline := client.Pipeline()
	pipeline.Do(ctx, command...)
	_, err := pipeline.Exec(ctx)
	return err
}
