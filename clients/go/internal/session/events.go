package session

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/transport"
)

// A node sends its progress every three seconds.
const eventSilence = 7 * time.Second

// An EventReader follows the events of the cluster for one subscription. Its functions run in the
// goroutine of Runtime.ReadEvents.
type EventReader struct {
	// Query has the parameters of GET /v1/events. The reader keeps its cursor there.
	Query url.Values
	// OnStarted precedes each message, so its first call says that the subscription has begun.
	OnStarted func()
	// OnEvent also gets the whole event as JSON.
	OnEvent func(event base.EventFields, cursor string, data json.RawMessage)
	// OnGap says that events are lost. The reader continues with the oldest one.
	OnGap func(reason string)
}

// ReadEvents resumes on any node. It returns nil after the end of ctx, or else a final refusal.
func (rt *Runtime) ReadEvents(ctx context.Context, reader *EventReader) *transport.Error {
	for route := rt.router.ForRequest(); ; {
		switch err := rt.readEventStream(ctx, reader, &route); {
		case ctx.Err() != nil:
			return nil
		case err.Reason == "EVENTS_COMPACTED" || err.Reason == "CURSOR_FOREIGN":
			reader.Query.Set("from", "oldest")
			reader.OnStarted()
			reader.OnGap(err.Err.Error())
		case err.Temporary():
			route.Next(ctx, err)
		default:
			return err
		}
	}
}

// readEventStream reads one stream. It returns nil only after the end of ctx.
func (rt *Runtime) readEventStream(ctx context.Context, reader *EventReader, route *transport.Route) *transport.Error {
	node := route.Node(ctx)
	events, err := rt.network.OpenStream(ctx, node, http.MethodGet, "/v1/events?"+reader.Query.Encode(), nil, rt.attemptTimeout())
	if err != nil {
		return err
	}
	defer events.Close()
	for ctx.Err() == nil {
		data, err := events.Next(base.Now().Add(eventSilence))
		if err != nil {
			return err
		}
		var message struct {
			Cursor   string
			Event    json.RawMessage
			Progress *struct {
				HasQuorum bool `json:"has_quorum"`
			}
		}
		var fields base.EventFields
		if err := json.Unmarshal(data, &message); err != nil {
			return transport.Broken(node, err)
		} else if message.Progress != nil && !message.Progress.HasQuorum {
			return transport.NoQuorum(node)
		} else if message.Event != nil {
			if err := json.Unmarshal(message.Event, &fields); err != nil {
				return transport.Broken(node, err)
			}
		}
		reader.Query.Set("from", "after:"+message.Cursor)
		route.Restart()
		reader.OnStarted()
		if fields.Type != "" {
			reader.OnEvent(fields, message.Cursor, message.Event)
		}
	}
	return nil
}
