package server_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/skepapi"
)

// TestClientMatchesEndpoints calls every method of the client, with empty and with filled arguments. Each must reach a
// declared endpoint with its declared parameters and types, and each endpoint must be reached.
func TestClientMatchesEndpoints(t *testing.T) {
	var (
		method    reflect.Method
		calls     int
		unreached = map[string]bool{}
	)
	router := httpapi.NewRouter(httpapi.Config{Log: slog.New(slog.DiscardHandler)})
	for _, section := range new(skepapi.API).Sections() {
		for _, e := range section.Endpoints {
			unreached[e.Pattern] = true
			router.Add(httpapi.Route{Pattern: e.Pattern, Role: e.Role, Public: e.Public, Handler: func(_ http.ResponseWriter, r *http.Request) error {
				calls++
				delete(unreached, e.Pattern)
				checkCall(t, method, e, r)
				return nil
			}})
		}
	}
	c := skepclient.NewWithTransport("test", httpapi.InProcess(router, httptest.NewRequest(http.MethodGet, "/", nil)))
	for method = range reflect.TypeOf(c).Methods() {
		for _, flags := range []bool{false, true} {
			args := []reflect.Value{reflect.ValueOf(c), reflect.ValueOf(t.Context())}
			for i := len(args); i < method.Type.NumIn(); i++ {
				args = append(args, sample(method.Type.In(i), flags))
			}
			calls = 0
			if result := method.Func.Call(args)[0]; result.Kind() == reflect.Func {
				for range result.Seq2() { // iterating sends the request
				}
			}
			if calls != 1 {
				t.Errorf("Client.%s reached %d endpoints", method.Name, calls)
			}
		}
	}
	for pattern := range unreached {
		t.Errorf("no method of client.Client calls %s", pattern)
	}
}

func checkCall(t *testing.T, method reflect.Method, e skepapi.Endpoint, r *http.Request) {
	t.Helper()
	for name := range r.URL.Query() {
		if !slices.ContainsFunc(e.Query, func(p skepapi.Param) bool { return p.Name == name }) {
			t.Errorf("Client.%s sends the parameter %s, which %s does not declare", method.Name, name, e.Pattern)
		}
	}
	if got := method.Type.Out(0); e.Produces == "" && got != e.Response && got != reflect.PointerTo(e.Response) {
		t.Errorf("Client.%s returns %s, but %s responds with %s", method.Name, got, e.Pattern, e.Response)
	}
	body, err := io.ReadAll(r.Body)
	if wanted := e.Request != nil || e.Consumes != ""; err != nil || wanted != (len(body) > 0) {
		t.Errorf("Client.%s sends %q to %s (%v)", method.Name, body, e.Pattern, err)
	}
	if e.Request == nil {
		return
	}
	if m, ok := reflect.TypeAssert[proto.Message](reflect.New(e.Request)); ok {
		if err := protojson.Unmarshal(body, m); err != nil {
			t.Errorf("%s rejects the body of Client.%s: %v", e.Pattern, method.Name, err)
		}
	}
}

// sample returns a value of a type whose strings and numbers are set, and whose booleans have the value flags.
func sample(t reflect.Type, flags bool) reflect.Value {
	v := reflect.New(t).Elem()
	switch {
	case t == reflect.TypeFor[io.Reader]():
		v.Set(reflect.ValueOf(strings.NewReader("x")))
	case t == reflect.TypeFor[[]string]():
		v.Set(reflect.ValueOf([]string{"x"}))
	case t.Kind() == reflect.Pointer:
		v.Set(sample(t.Elem(), flags).Addr())
	case t.Kind() == reflect.Struct:
		for f, field := range v.Fields() {
			if f.IsExported() {
				field.Set(sample(f.Type, flags))
			}
		}
	case t.Kind() == reflect.String:
		v.SetString("x")
	case t.Kind() == reflect.Bool:
		v.SetBool(flags)
	case v.CanInt():
		v.SetInt(1)
	case v.CanUint():
		v.SetUint(1)
	}
	return v
}

// TestSkepClient uses the client on a swarm, over the connection of Docker's client.
func TestSkepClient(t *testing.T) {
	d, ctx := newDaemon(t, false), t.Context()
	c := skepclient.New(newClient(t, d))
	if _, err := c.Overview(ctx); !hasStatus(err, http.StatusServiceUnavailable, "This node is not a swarm manager.") {
		t.Errorf("outside a swarm: %v", err)
	}
	if _, err := d.Init(ctx, swarm.InitRequest{}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.SetLimit(ctx, &skepv1.SetLimitRequest{Stack: "shop", Most: &skepv1.Amounts{Tasks: new(int64(3))}}); err != nil {
		t.Fatal(err)
	}
	if list, err := c.ListLimits(ctx); err != nil || len(list.GetLimits()) != 1 || list.GetLimits()[0].GetMost().GetTasks() != 3 {
		t.Errorf("limits: %v, %v", list, err)
	}
	// The leader's error arrives without the prefix of gRPC.
	if _, err := c.Explain(ctx, "a b?%"); !hasStatus(err, http.StatusNotFound, "service or task a b?% not found") {
		t.Errorf("a missing service: %v", err)
	}
	if _, err := c.ServiceHistory(ctx, &skepv1.ListRevisionsRequest{ServiceId: "a b?%"}); !hasStatus(err, 404, "service a b?% not found") {
		t.Errorf("a name that needs escaping: %v", err)
	}
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	if _, err := c.Overview(canceled); !errors.Is(err, context.Canceled) {
		t.Errorf("a canceled call: %v", err)
	}
}

// A wait for services ends with their next change, and with no other.
func TestAwaitServices(t *testing.T) {
	d, ctx := newDaemon(t, false), t.Context()
	c := skepclient.New(newClient(t, d))
	if _, err := d.Init(ctx, swarm.InitRequest{}); err != nil {
		t.Fatal(err)
	}
	addTask := func(serviceID string) {
		if _, err := d.state.Update(ctx, func(tx *store.Tx) error { return tx.Create(&api.Task{Id: serviceID, ServiceId: serviceID}) }); err != nil {
			t.Error(err)
		}
	}
	await := func(after string, timeout time.Duration) string {
		resp, err := c.AwaitServices(ctx, []string{"web", "db"}, after, timeout)
		if err != nil {
			t.Fatal(err)
		}
		return resp.Version
	}
	first := await("", time.Hour)
	if addTask("other"); await(first, time.Millisecond) != first {
		t.Error("another service has changed the version")
	}
	defer time.AfterFunc(20*time.Millisecond, func() { addTask("db") }).Stop()
	if await(first, time.Hour) == first {
		t.Error("a new task has not changed the version")
	}
}

func hasStatus(err error, status int, prefix string) bool {
	e, ok := errors.AsType[*skepclient.Error](err)
	return ok && e.StatusCode == status && strings.HasPrefix(e.Message, prefix) && !errors.Is(err, skepclient.ErrNotSupported)
}

// TestClientOfDockerEngine checks the error for a daemon that has none of Skep's routes.
func TestClientOfDockerEngine(t *testing.T) {
	router := httpapi.NewRouter(httpapi.Config{Log: slog.New(slog.DiscardHandler)})
	c := skepclient.NewWithTransport("tcp://old", httpapi.InProcess(router, httptest.NewRequest(http.MethodGet, "/", nil)))
	_, err := c.Overview(t.Context())
	if !errors.Is(err, skepclient.ErrNotSupported) || !strings.Contains(err.Error(), "tcp://old does not support /skep/v1/overview") {
		t.Error(err)
	}
}
