package proxy

import "time"

// Limits on time. They limit silence, not the duration of a request.
const (
	// headerTimeout applies to each of the PROXY header, the TLS handshake and the headers of a request.
	headerTimeout = 10 * time.Second
	// progressTimeout is how long a client may stall an upload or a download, and a task's node may be silent.
	progressTimeout = time.Minute
	// idleTimeout closes a client's connection that has no request.
	idleTimeout = 3 * time.Minute
	// proxyIdleTimeout replaces it for trusted proxies. It exceeds the time for which load balancers keep a connection,
	// such as Google's 10 minutes: they respond with 502 to a request that they send while the router closes it.
	proxyIdleTimeout = 20 * time.Minute
	// connectTimeout applies to the first attempt to connect to a task. It doubles up to maxConnectTimeout for further ones.
	connectTimeout, maxConnectTimeout = time.Second, 4 * time.Second
	// avoidFor is how long a task is avoided after a failed connection.
	avoidFor = 10 * time.Second
	// A silent connection to a task is probed after keepAliveIdle, and then every checkInterval. The task counts as
	// unreachable once all its connections have been silent for unreachableAfter.
	keepAliveIdle, checkInterval, unreachableAfter = 2 * time.Second, time.Second, 4 * time.Second
	// pooledTimeout closes an unused connection to a task. It is below the keep-alive timeouts of common servers, from 2 s
	// in Gunicorn: a POST that is sent while the server closes the connection cannot be repeated.
	pooledTimeout = time.Second
	// holdTimeout is how long a request waits for a ready task, or for its password check.
	holdTimeout = 10 * time.Second
	// checkTimeout is how long a request waits for the decision of an authentication server.
	checkTimeout = 5 * time.Second
	// wakeTimeout replaces holdTimeout for an on-demand service, whose task may have to pull its image first.
	wakeTimeout = time.Minute
)

// Limits on sizes and counts.
const (
	maxHeaderBytes = 64 << 10
	// maxHelloBytes is how much is recorded of a connection that may be for the web UI.
	maxHelloBytes = 32 << 10
	// maxShortBody is the size up to which a request's body is read before a task is chosen.
	maxShortBody = 1400
	// maxStreams is the number of concurrent requests on one HTTP/2 connection.
	maxStreams = 128
	// uploadWindow and downloadWindow are what the router buffers for one HTTP/2 stream from a client and from a task. A
	// client's connection has twice the former, so that one stalled upload does not block its other streams.
	uploadWindow, downloadWindow = 512 << 10, 256 << 10
	maxFrameBytes                = 64 << 10
	// maxAttempts is the number of tasks that may refuse or drop one request.
	maxAttempts = 3
	// maxPooled is the number of unused connections to one task.
	maxPooled = 256
	// maxCheckBody is how much of an admitting response is read so that its connection can be used again.
	maxCheckBody = 64 << 10
	// minCompressed is the size from which a response is compressed.
	minCompressed = 1024
	// maxEncoders is the number of responses that are compressed at once, and maxClientEncoders that for one client
	// other than a trusted proxy. Further ones are sent as they are.
	maxEncoders, maxClientEncoders = 64, 16
	// maxBuckets is the number of clients that the rate limit of one service tracks. A further one replaces another.
	maxBuckets = 10_000
	// maxLogBytes is the size of one service's access log entries that wait for the daemon. Further ones are dropped.
	maxLogBytes = 4 << 20
)

// Limits bound the resources that one client or one service can take.
type Limits struct {
	// Connections is the number of client connections. Further ones are closed.
	Connections int
	// ClientConnections and ClientRequests apply to one IPv4 address or IPv6 /64, except for trusted proxies. Further
	// connections are closed, and further requests get status 429.
	ClientConnections, ClientRequests int
	// ServiceRequests is the number of requests in flight to one service, and Held the number of those that wait for a
	// ready task. Further ones get status 503.
	ServiceRequests, Held int
}

// DefaultLimits returns the limits for a process that may open the given number of files.
func DefaultLimits(files uint64) Limits {
	// A connection may need another one to a task; the remaining third is for HTTP/2 streams and pooled connections.
	connections := int(min(files/3, 100_000))
	return Limits{
		Connections: connections, ClientConnections: min(1024, connections/4), ClientRequests: 2048,
		ServiceRequests: min(10_000, connections/2), Held: 1000,
	}
}
