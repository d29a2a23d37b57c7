package skepapi

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"reflect"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// Endpoint is a route below /skep/v1 with its documentation, from which the API reference and the OpenAPI document are
// generated.
type Endpoint struct {
	// Pattern, Role, Public, Auditors, Scope, Audit and Summary are those of httpapi.Route.
	Pattern  string
	Role     users.Role
	Public   bool
	Auditors bool
	Scope    httpapi.Scope
	Audit    httpapi.Audit
	Summary  string

	// Doc says in one or two sentences what the endpoint does.
	Doc string
	// AnyNode marks an endpoint that workers serve too.
	AnyNode bool
	// Deploys marks an endpoint by which skep deploys or rolls back. An older skep may not call it.
	Deploys bool
	// Query lists the query parameters.
	Query []Param
	// MaxBody bounds a request body that is a message of skep.v1, in bytes. The default is smallBody.
	MaxBody int64
	// Timeout bounds a call to the leader. The default is cluster.RequestTimeout.
	Timeout time.Duration
	// OptionalBody accepts a request without its JSON body.
	OptionalBody bool
	// Consumes and Produces are the media types of bodies that are not one JSON value.
	Consumes, Produces string

	// Request and Response are the types of the bodies, or nil. They and Handler are set by handle, onLeader and forward.
	Request, Response reflect.Type
	Handler           httpapi.Handler
}

// Param documents a query parameter.
type Param struct {
	Name string
	Type ParamType
	// Doc ends with "Required." for a parameter that must be set.
	Doc string
}

// ParamType is the type of a query parameter.
type ParamType string

// The types of query parameters. A list repeats the parameter.
const (
	String  ParamType = "string"
	Boolean ParamType = "boolean"
	Integer ParamType = "integer"
	List    ParamType = "array"
)

// The bounds of request bodies: a few names, credentials or certificates, public keys, and whole rule sets.
const (
	smallBody  = 4 << 10
	mediumBody = 64 << 10
	keysBody   = 256 << 10
	largeBody  = 1 << 20
)

// noBody is the request type of an endpoint that reads only its path and query.
type noBody struct{}

// handle completes an endpoint whose handler takes the decoded body of a POST request and returns the response to encode.
func handle[Req, Resp any](e Endpoint, serve func(r *http.Request, req *Req) (Resp, error)) Endpoint {
	if t := reflect.TypeFor[Req](); t != reflect.TypeFor[noBody]() && strings.HasPrefix(e.Pattern, http.MethodPost) {
		e.Request = t
	}
	e.Response = reflect.TypeFor[Resp]()
	e.Handler = func(w http.ResponseWriter, r *http.Request) error {
		req := new(Req)
		if e.Request != nil {
			if err := e.readBody(w, r, req); err != nil {
				return err
			}
		}
		if body, ok := any(req).(proto.Message); ok && e.Request != nil {
			auditBody(r, body)
		}
		resp, err := serve(r, req)
		if err != nil {
			return err
		}
		return writeBody(w, resp)
	}
	return e
}

// onLeader is handle for a handler that calls the leader. Its context ends with the request or after
// cluster.RequestTimeout.
func onLeader[Req, Resp any](
	a *API, e Endpoint, serve func(ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, req *Req) (Resp, error),
) Endpoint {
	return handle(e, func(r *http.Request, req *Req) (none Resp, err error) {
		leader, err := a.Manager.Conn()
		if err != nil {
			return none, err
		}
		ctx, cancel := context.WithTimeout(r.Context(), cmp.Or(e.Timeout, cluster.RequestTimeout))
		defer cancel()
		resp, err := serve(ctx, leader, r, req)
		if s := status.Convert(err); s.Code() == codes.Unimplemented && strings.HasPrefix(s.Message(), "unknown ") { // gRPC's own text
			err = model.Errorf(model.Unimplemented, "the leader runs an older version of Skep, which lacks this feature: upgrade all managers first")
		}
		return resp, err
	})
}

// forward completes an endpoint that passes its request to one RPC of the leader. prepare, which may be nil, first
// copies the path and query parameters into the request, and names the object for the audit log.
func forward[Client, Req, Resp any](
	a *API, e Endpoint, newClient func(grpc.ClientConnInterface) Client,
	rpc func(Client, context.Context, *Req, ...grpc.CallOption) (Resp, error), prepare func(r *http.Request, req *Req),
) Endpoint {
	return onLeader(a, e, func(ctx context.Context, leader grpc.ClientConnInterface, r *http.Request, req *Req) (Resp, error) {
		if prepare != nil {
			prepare(r, req)
		}
		return rpc(newClient(leader), ctx, req)
	})
}

func (e *Endpoint) readBody(w http.ResponseWriter, r *http.Request, into any) error {
	m, ok := into.(proto.Message)
	if !ok {
		if e.OptionalBody {
			return httpapi.ReadOptionalJSON(w, r, into)
		}
		return httpapi.ReadJSON(w, r, into)
	}
	data, err := io.ReadAll(http.MaxBytesReader(w, r.Body, cmp.Or(e.MaxBody, smallBody)))
	if err == nil {
		err = protojson.Unmarshal(data, m)
	}
	return model.Wrap(model.Invalid, err, "read request")
}

func writeBody(w http.ResponseWriter, response any) error {
	if _, ok := response.(proto.Message); !ok {
		return httpapi.WriteJSON(w, http.StatusOK, response)
	}
	data, err := client.Marshal(response)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	_, err = w.Write(append(data, '\n')) //nolint:gosec,nolintlint // JSON, with its content type; gosec reports it only in some runs
	return err
}
