package hasys

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"

	api "hasys/client/v1"
)

const (
	statusIdleTimeout = 3 * time.Second  // The server sends a status every second.
	watchIdleTimeout  = 20 * time.Second // The server sends a watch response every 15 s.
)

// WatchStatus calls onResponse with the current status, then after each change and once a second, until onResponse
// returns an error or the context ends. If a server is lost, it continues on another one. An empty group selects all
// groups.
func (c *Client) WatchStatus(ctx context.Context, group string, onResponse func(*api.StatusResponse) error) error {
	return c.resume(ctx, statusIdleTimeout, func(ctx context.Context, conn grpc.ClientConnInterface, markAlive func()) error {
		stream, err := api.NewStatusClient(conn).Watch(ctx, &api.StatusRequest{Group: group})
		if err != nil {
			return fromStatus(err, nil)
		}
		for {
			response, err := stream.Recv()
			if err != nil {
				return fromStatus(err, stream.Trailer())
			}
			markAlive()
			if err := onResponse(response); err != nil {
				return callbackError{err}
			}
		}
	})
}

// Watch calls onResponse with the existing objects as ADDED, then SYNCED, then each change, until onResponse returns an
// error or the context ends. It resumes after a lost connection without a gap. If the servers' history does not reach
// back far enough, all objects are sent again from ADDED to SYNCED, and an object that is not among them has been
// deleted.
func (c *Client) Watch(ctx context.Context, request *api.WatchRequest, onResponse func(*api.WatchResponse) error) error {
	version, listing := request.From, request.From == 0
	return c.resume(ctx, watchIdleTimeout, func(ctx context.Context, conn grpc.ClientConnInterface, markAlive func()) error {
		resumed := &api.WatchRequest{
			Kinds: request.Kinds, Group: request.Group, Labels: request.Labels, Events: request.Events, From: version,
		}
		stream, err := api.NewResourcesClient(conn).Watch(ctx, resumed)
		if err != nil {
			return fromStatus(err, nil)
		}
		for {
			response, err := stream.Recv()
			if err != nil {
				streamErr := fromStatus(err, stream.Trailer())
				if errors.Is(streamErr, Relist) {
					version, listing = 0, true
					return newError(streamErr.Text, Unavailable)
				}
				return streamErr
			}
			markAlive()
			for _, change := range response.Changes {
				listing = listing && change.Type != api.WatchResponse_SYNCED
			}
			if err := onResponse(response); err != nil {
				return callbackError{err}
			}
			if !listing {
				version = response.ResourceVersion
			}
		}
	})
}

// callbackError wraps the error with which the caller's callback ended a watch.
type callbackError struct{ error }

func (c *Client) resume(
	ctx context.Context, idleTimeout time.Duration, serve func(context.Context, grpc.ClientConnInterface, func()) error,
) error {
	started, everReceived, delay := time.Now(), false, initialBackoff
	for {
		srv, err := c.pickServer(ctx)
		if err == nil {
			streamCtx, cancel := context.WithCancel(ctx)
			idleTimer := time.AfterFunc(idleTimeout, cancel) // A frozen server keeps its connection open.
			received := false
			err = serve(streamCtx, srv.conn, func() {
				received, everReceived, delay = true, true, initialBackoff
				idleTimer.Reset(idleTimeout)
			})
			idleTimer.Stop()
			cancel()
			if !received {
				c.avoid(srv)
			}
		}
		var callbackErr callbackError
		switch {
		case errors.As(err, &callbackErr):
			return callbackErr.error
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, Refused), !everReceived && time.Since(started) >= Timeout:
			return err
		}
		delay = sleepBackoff(ctx, delay)
	}
}
