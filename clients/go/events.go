package brama

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"time"
)

// A node sends its progress every three seconds.
const eventSilence = 7 * time.Second

// An eventReader follows the events of the cluster for one subscription. Its functions run in the
// goroutine of Runtime.ReadEvents.
type eventReader struct {
	// Query has the parameters of GET /v1/events. The reader keeps its cursor there.
	Query url.Values
	// OnStarted precedes each message, so its first call says that the subscription has begun.
	OnStarted func()
	// OnEvent also gets the whole event as JSON.
	OnEvent func(event eventFields, cursor string, data json.RawMessage)
	// OnGap says that events are lost. The reader continues with the oldest one.
	OnGap func(reason string)
}

// readEvents resumes on any node. It returns nil after the end of ctx, or else a final refusal.
func (rt *clientRuntime) readEvents(ctx context.Context, reader *eventReader) *nodeError {
	for route := rt.router.forRequest(); ; {
		switch err := rt.readEventStream(ctx, reader, &route); {
		case ctx.Err() != nil:
			return nil
		case err.Reason == "EVENTS_COMPACTED" || err.Reason == "CURSOR_FOREIGN":
			reader.Query.Set("from", "oldest")
			reader.OnStarted()
			reader.OnGap(err.Err.Error())
		case err.temporary():
			route.next(ctx, err)
		default:
			return err
		}
	}
}

// readEventStream reads one stream. It returns nil only after the end of ctx.
func (rt *clientRuntime) readEventStream(ctx context.Context, reader *eventReader, route *route) *nodeError {
	node := route.node(ctx)
	events, err := rt.network.openStream(ctx, node, http.MethodGet, "/v1/events?"+reader.Query.Encode(), nil, rt.attemptTimeout())
	if err != nil {
		return err
	}
	defer events.close()
	for ctx.Err() == nil {
		data, err := events.next(clock().add(eventSilence))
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
		var fields eventFields
		if err := json.Unmarshal(data, &message); err != nil {
			return broken(node, err)
		} else if message.Progress != nil && !message.Progress.HasQuorum {
			return noQuorum(node)
		} else if message.Event != nil {
			if err := json.Unmarshal(message.Event, &fields); err != nil {
				return broken(node, err)
			}
		}
		reader.Query.Set("from", "after:"+message.Cursor)
		route.restart()
		reader.OnStarted()
		if fields.Type != "" {
			reader.OnEvent(fields, message.Cursor, message.Event)
		}
	}
	return nil
}
