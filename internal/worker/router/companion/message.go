package companion

import "github.com/skep-dev/skep/internal/worker/router/proxy"

// Messages are sent with detached.Send. The daemon and the router may be of different versions, so fields may be added
// but must never change meaning.

// Request is a message from the daemon. Its fields are processed in order, and each request gets one Status in reply.
type Request struct {
	Update *proxy.Update `json:",omitempty"`
	// Listen replaces the listening sockets with those that come with the message.
	Listen bool `json:",omitempty"`
	// Retire makes the router close its listening sockets, and exit when its connections have ended.
	Retire bool `json:",omitempty"`
	// Recover asks for Status.Config and the listening sockets, and Tasks for Status.Tasks and Status.Services.
	Recover bool `json:",omitempty"`
	Tasks   bool `json:",omitempty"`
	// Responses asks for Status.Responses, and is the argument of Proxy.Responses.
	Responses map[string]bool `json:",omitempty"`
}

// Status is a message from the router. It is also sent without a request, when there has been activity.
type Status struct {
	proxy.Report

	// Reply is set in the reply to a request.
	Reply bool `json:",omitempty"`
	// Retired is set if the router no longer accepts connections.
	Retired bool              `json:",omitempty"`
	Config  *proxy.Update     `json:",omitempty"`
	Tasks   []proxy.TaskStats `json:",omitempty"`
	// Services is nil unless it was asked for and the router's version supports it.
	Services  map[string]proxy.ServiceStats `json:",omitzero"`
	Responses []proxy.RouteResponses        `json:",omitempty"`
	// Handover describes the socket that comes with the message, which then has no other field.
	Handover *proxy.Handover `json:",omitempty"`
}
