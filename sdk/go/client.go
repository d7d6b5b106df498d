// Package hasys is a client for hasys clusters. It reads and changes groups and nodes, requests failovers and watches
// events. Any server of a cluster can handle a call.
package hasys

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	mathrand "math/rand"
	"sort"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"

	api "hasys/client/v1"
)

const (
	// Timeout limits one call, including all retries, if the call's context has no deadline.
	Timeout         = 5 * time.Second
	connectTimeout  = time.Second
	attemptTimeout  = 2 * time.Second         // If a server is frozen, another one can still respond.
	connectStagger  = 150 * time.Millisecond  // After this, the next server is tried in parallel.
	avoidPeriod     = 2 * time.Second         // A server that failed is tried last for this long.
	noMajorityRetry = 1200 * time.Millisecond // Other servers are tried for this long if one reports no majority.
	initialBackoff  = 20 * time.Millisecond
	maxBackoff      = 200 * time.Millisecond
	maxMessageBytes = 16 << 20
)

// Client is a connection to one cluster. It is safe for concurrent use.
type Client struct {
	servers   []*server
	mutex     sync.Mutex // Protects preferred and each server's avoidUntil.
	preferred *server
}

type server struct {
	target     string
	conn       *grpc.ClientConn
	avoidUntil time.Time
}

// Dial starts connecting to the servers and returns without waiting.
func Dial(settings *Context) (*Client, error) {
	client := &Client{}
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(credentials.NewTLS(settings.TLS)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: time.Second}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessageBytes), grpc.ForceCodec(codec{})),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second},
			MinConnectTimeout: connectTimeout,
		}),
	}
	for _, target := range settings.Servers {
		conn, err := grpc.Dial(target, options...)
		if err != nil {
			client.Close()
			return nil, newError(fmt.Sprintf("%s: %v", target, err), Refused)
		}
		client.servers = append(client.servers, &server{target: target, conn: conn})
	}
	client.preferred = client.servers[0]
	return client, nil
}

// Close closes all connections.
func (c *Client) Close() {
	for _, srv := range c.servers {
		srv.conn.Close()
	}
}

// Call makes one API call. While servers are unavailable, it retries until the context expires. All attempts carry the
// same request ID, so that servers can detect a repetition.
//
//	client.Call(ctx, func(ctx context.Context, conn grpc.ClientConnInterface, options ...grpc.CallOption) error {
//		response, err = api.NewResourcesClient(conn).List(ctx, &api.ListRequest{Kind: "Group"}, options...)
//		return err
//	})
func (c *Client) Call(
	ctx context.Context, call func(context.Context, grpc.ClientConnInterface, ...grpc.CallOption) error,
) error {
	if _, hasDeadline := ctx.Deadline(); !hasDeadline {
		limited, cancel := context.WithTimeout(ctx, Timeout)
		defer cancel()
		ctx = limited
	}
	ctx = metadata.AppendToOutgoingContext(ctx, "hasys-request", newRequestID())
	started, delay, responseLost := time.Now(), initialBackoff, false
	var lastErr *Error
	for ctx.Err() == nil {
		srv, err := c.pickServer(ctx)
		if err == nil {
			var trailer metadata.MD
			attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
			err = call(attempt, srv.conn, grpc.Trailer(&trailer))
			cancel()
			if err == nil {
				c.preferLeader(trailer)
				return nil
			}
			lastErr = fromStatus(err, trailer)
			if errors.Is(lastErr, Refused) {
				if responseLost && !errors.Is(lastErr, NotFound) {
					return newError("an earlier attempt may have been applied, but its response was lost; the retry failed: "+lastErr.Text, Unknown)
				}
				return lastErr
			}
			responseLost = responseLost || errors.Is(lastErr, Unknown)
			c.avoid(srv)
			if errors.Is(lastErr, NoMajority) && time.Since(started) >= noMajorityRetry {
				break
			}
		} else {
			lastErr = fromStatus(err, nil)
		}
		delay = sleepBackoff(ctx, delay)
	}
	if lastErr == nil {
		lastErr = newError("no server responded in time", Unavailable)
	}
	if responseLost {
		return newError("the request may have been applied: "+lastErr.Text, Unknown)
	}
	return lastErr
}

// Status returns the status that 'hasys status' shows. An empty group selects all groups.
func (c *Client) Status(ctx context.Context, group string) (response *api.StatusResponse, err error) {
	err = c.Call(ctx, func(ctx context.Context, conn grpc.ClientConnInterface, options ...grpc.CallOption) (err error) {
		response, err = api.NewStatusClient(conn).Get(ctx, &api.StatusRequest{Group: group}, options...)
		return err
	})
	return response, err
}

// CreateOperation requests an operation such as a switchover or a failover. The operation is created at most once,
// however often the connection breaks.
func (c *Client) CreateOperation(ctx context.Context, spec *api.OperationSpec) (response *api.Operation, err error) {
	request := &api.CreateOperationRequest{Spec: spec, RequestId: newRequestID()}
	err = c.Call(ctx, func(ctx context.Context, conn grpc.ClientConnInterface, options ...grpc.CallOption) (err error) {
		response, err = api.NewOperationsClient(conn).Create(ctx, request, options...)
		return err
	})
	return response, err
}

// Apply stores all objects or none. If the input is invalid, the returned *Error lists the Faults.
func (c *Client) Apply(ctx context.Context, request *api.ApplyRequest) (response *api.ApplyResponse, err error) {
	err = c.Call(ctx, func(ctx context.Context, conn grpc.ClientConnInterface, options ...grpc.CallOption) (err error) {
		response, err = api.NewResourcesClient(conn).Apply(ctx, request, options...)
		return err
	})
	return response, err
}

// pickServer returns a connected server: the preferred one if it is connected, and otherwise the first to connect.
func (c *Client) pickServer(ctx context.Context) (*server, error) {
	ranked := c.rankServers()
	if ranked[0].conn.GetState() == connectivity.Ready {
		return ranked[0], nil
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout+time.Duration(len(ranked))*connectStagger)
	defer cancel()
	results := make(chan *server, len(ranked))
	for index, srv := range ranked {
		go func(srv *server, after time.Duration) {
			select {
			case <-time.After(after):
				if !waitConnected(ctx, srv.conn) {
					srv = nil
				}
			case <-ctx.Done():
				srv = nil
			}
			results <- srv
		}(srv, time.Duration(index)*connectStagger)
	}
	for range ranked {
		if srv := <-results; srv != nil {
			c.mutex.Lock()
			c.preferred = srv
			c.mutex.Unlock()
			return srv, nil
		}
	}
	return nil, newError("no server is reachable: tried "+strings.Join(c.targets(), ", "), Unavailable)
}

func waitConnected(ctx context.Context, conn *grpc.ClientConn) bool {
	for {
		switch state := conn.GetState(); state {
		case connectivity.Ready:
			return true
		case connectivity.TransientFailure, connectivity.Shutdown:
			return false
		default:
			if connector, ok := interface{}(conn).(interface{ Connect() }); ok { // gRPC 1.41 and later wait for this call.
				connector.Connect()
			}
			if !conn.WaitForStateChange(ctx, state) {
				return false
			}
		}
	}
}

func (c *Client) rankServers() []*server {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	now, ranked := time.Now(), append([]*server(nil), c.servers...)
	penalty := func(srv *server) time.Duration {
		if remaining := srv.avoidUntil.Sub(now); remaining > 0 {
			return remaining
		}
		return 0
	}
	sort.SliceStable(ranked, func(a, b int) bool {
		if x, y := penalty(ranked[a]), penalty(ranked[b]); x != y {
			return x < y
		}
		return ranked[a] == c.preferred && ranked[b] != c.preferred
	})
	return ranked
}

func (c *Client) avoid(srv *server) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	srv.avoidUntil = time.Now().Add(avoidPeriod)
}

// preferLeader makes the leader that a response names the preferred server.
func (c *Client) preferLeader(trailer metadata.MD) {
	for _, targets := range trailer.Get("hasys-leader") {
		for _, target := range strings.Split(targets, ",") {
			for _, srv := range c.servers {
				if srv.target == target {
					c.mutex.Lock()
					c.preferred = srv
					c.mutex.Unlock()
					return
				}
			}
		}
	}
}

func (c *Client) targets() (all []string) {
	for _, srv := range c.servers {
		all = append(all, srv.target)
	}
	return all
}

// sleepBackoff sleeps with jitter, so that clients do not retry in lockstep, and returns the next, longer delay.
func sleepBackoff(ctx context.Context, delay time.Duration) time.Duration {
	select {
	case <-time.After(time.Duration(float64(delay) * (0.5 + mathrand.Float64()/2))):
	case <-ctx.Done():
	}
	if delay *= 2; delay > maxBackoff {
		return maxBackoff
	}
	return delay
}

func newRequestID() string {
	data := make([]byte, 12)
	if _, err := rand.Read(data); err != nil {
		panic(err)
	}
	return hex.EncodeToString(data)
}
