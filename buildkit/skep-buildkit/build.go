package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	controlapi "github.com/moby/buildkit/api/services/control"
	"github.com/moby/buildkit/exporter/containerimage/exptypes"
	"github.com/moby/buildkit/identity"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/session/auth/authprovider"
	"github.com/moby/buildkit/session/grpchijack"
	"github.com/moby/buildkit/session/secrets/secretsprovider"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// statusError is an error with the HTTP status that it answers.
type statusError struct {
	code int
	error
}

func badRequest(format string, args ...any) error {
	return statusError{http.StatusBadRequest, fmt.Errorf(format, args...)}
}

// answerError answers with an error as Docker's API does.
func answerError(w http.ResponseWriter, err error) {
	code := http.StatusInternalServerError
	if known, ok := errors.AsType[statusError](err); ok {
		code = known.code
	}
	answer(w, code, map[string]string{"message": plainError(err)})
}

func answer(w http.ResponseWriter, code int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(v) // it fails if the client is gone
}

// builds are those that POST /build has begun, by the id that the client chose.
type builds struct {
	mu      sync.Mutex
	cancels map[string]context.CancelFunc
}

func (b *builds) begin(ctx context.Context, id string) (context.Context, func()) {
	ctx, cancel := context.WithCancel(ctx)
	if id == "" {
		id = identity.NewID()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.cancels == nil {
		b.cancels = map[string]context.CancelFunc{}
	}
	b.cancels[id] = cancel
	return ctx, func() {
		cancel()
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(b.cancels, id)
	}
}

func (b *builds) cancel(id string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if cancel := b.cancels[id]; cancel != nil {
		cancel()
	}
}

func (b *builds) cancelAll() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, cancel := range b.cancels {
		cancel()
	}
}

// cancelBuild answers POST /build/cancel.
func (s *server) cancelBuild(w http.ResponseWriter, r *http.Request) error {
	id := r.URL.Query().Get("id")
	if id == "" {
		return badRequest("build ID not provided")
	}
	s.builds.cancel(id)
	w.WriteHeader(http.StatusOK)
	return nil
}

// uploadPrefix marks the request that only brings the archive for another one.
const uploadPrefix = "upload-request:"

// build answers POST /build: of clients that speak BuildKit and have a session, and of classic ones.
func (s *server) build(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	o, err := parseOptions(q, s.cfg.HostGateway)
	if err != nil {
		return err
	}
	id, dockerfile := q.Get("buildid"), q.Get("dockerfile")
	if dockerfile == "" {
		dockerfile = "Dockerfile"
	}
	if to, ok := strings.CutPrefix(id, uploadPrefix); ok {
		up, err := s.uploads.save(r.Body, dockerfile)
		if err != nil {
			return err
		}
		if err := s.uploads.give(r.Context(), to, up); err != nil {
			s.uploads.drop(up)
			return err
		}
		w.WriteHeader(http.StatusOK)
		return nil
	}
	ctx, done := s.builds.begin(r.Context(), id)
	defer done()
	var up *upload
	switch remote := q.Get("remote"); remote {
	case "":
		up, err = s.uploads.save(r.Body, dockerfile)
	case "upload-request":
		up, err = s.uploads.take(ctx, id)
	case "client-session": // the session has the files
	default:
		o.frontend["context"] = remote
	}
	if err != nil {
		return err
	}
	if up != nil {
		defer s.uploads.drop(up)
		o.frontend["context"] = up.url()
		if isTrue(q.Get("restricted")) { // the daemon sets it for users who are not admins
			o.sources = onlyImagesAnd(up.url())
		}
	}
	out := &stream{w: w, quiet: o.quiet}
	if q.Get("version") == "2" {
		return s.solve(ctx, q.Get("session"), o, out, traces{out})
	}
	if up != nil && up.dockerfile == "" {
		return badRequest("Cannot locate specified Dockerfile: %s", dockerfile)
	}
	own, err := s.openSession(ctx, r.Header)
	if err != nil {
		return err
	}
	defer func() { _ = own.Close() }() // the build has ended
	text := ""
	if up != nil {
		text = up.dockerfile
	}
	if up != nil && len(up.hidden) > 0 {
		delete(o.frontend, "context") // BuildKit asks for the inputs only without one
		o.inputs, err = up.inputs(ctx)
		if err != nil {
			return err
		}
	}
	return s.solve(ctx, own.ID(), o, out, newClassic(out, text, o))
}

// openSession makes a session for a client that has none. It has nothing but the credentials and secrets that came
// with the request.
func (s *server) openSession(ctx context.Context, header http.Header) (*session.Session, error) {
	credentials, err := parseCredentials(header.Get("X-Registry-Config"))
	if err != nil {
		return nil, err
	}
	secrets, err := parseSecrets(header.Get(secretsHeader))
	if err != nil {
		return nil, err
	}
	own, err := session.NewSession(ctx, "")
	if err != nil {
		return nil, err
	}
	own.Allow(authprovider.NewDockerAuthProvider(authprovider.DockerAuthProviderConfig{AuthConfigProvider: credentials.find}))
	own.Allow(secretsprovider.FromMap(secrets))
	go func() { _ = own.Run(ctx, grpchijack.Dialer(s.client.ControlClient())) }() // it ends with own
	return own, nil
}

// reporter sends the progress of a build to a client.
type reporter interface {
	// progress reports a status update.
	progress(*controlapi.StatusResponse)
	// end reports the ID of the image; empty if there is none.
	end(imageID string)
	// failure returns the message for an error, and the exit code of the step that failed, if one did.
	failure(error) (string, int)
}

// solve has BuildKit build, and reports it.
func (s *server) solve(ctx context.Context, sessionID string, o *options, out *stream, to reporter) error {
	ref := identity.NewID()
	watch, stop := context.WithCancel(context.WithoutCancel(ctx)) // a cancelled build still reports its status
	defer stop()
	reported := make(chan struct{})
	go func() {
		defer close(reported)
		changes, err := s.client.ControlClient().Status(watch, &controlapi.StatusRequest{Ref: ref})
		for err == nil {
			var next *controlapi.StatusResponse
			next, err = changes.Recv()
			if err == nil {
				to.progress(next)
			}
		}
	}()
	exporters := o.outputs
	if len(exporters) == 0 {
		exporters = []*controlapi.Exporter{{Type: exporterMoby}}
	}
	for _, e := range exporters {
		if e.Type == exporterMoby && len(o.names) > 0 {
			if e.Attrs == nil {
				e.Attrs = map[string]string{}
			}
			e.Attrs[string(exptypes.OptKeyName)] = strings.Join(o.names, ",")
		}
	}
	result, err := s.client.ControlClient().Solve(ctx, &controlapi.SolveRequest{
		Ref: ref, Session: sessionID, Frontend: "dockerfile.v0", FrontendAttrs: o.frontend, FrontendInputs: o.inputs, Exporters: exporters,
		Cache: &controlapi.CacheOptions{Imports: o.cache}, SourcePolicy: o.sources,
	})
	if err != nil {
		// If the build never started, nothing else ends the status stream.
		time.AfterFunc(time.Second, stop)
	}
	<-reported
	if err != nil {
		text, code := to.failure(err)
		if o.sources != nil && strings.Contains(text, "denied by policy") {
			text += ": only an admin's build may ADD a URL: download it in a RUN instruction"
		}
		if !out.begun() {
			return badRequest("%s", text)
		}
		out.fail(text, code)
		return nil
	}
	id := result.GetExporterResponse()[exptypes.ExporterImageConfigDigestKey]
	if id == "" {
		id = result.GetExporterResponse()[exptypes.ExporterImageDigestKey]
	}
	to.end(id)
	return nil
}

// stream is a response of JSON lines.
type stream struct {
	w     http.ResponseWriter
	quiet bool

	mu      sync.Mutex
	started bool
}

// line is one message of the stream, as Docker's clients read it.
type line struct {
	Stream   string    `json:"stream,omitempty"`
	Status   string    `json:"status,omitempty"`
	Progress *progress `json:"progressDetail,omitempty"`
	ID       string    `json:"id,omitempty"`
	Detail   *detail   `json:"errorDetail,omitempty"`
	Error    string    `json:"error,omitempty"`
	Aux      any       `json:"aux,omitempty"`
}

type progress struct {
	Current int64 `json:"current,omitempty"`
	Total   int64 `json:"total,omitempty"`
}

type detail struct {
	Code    int    `json:"code,omitempty"`
	Message string `json:"message"`
}

func (s *stream) send(l line) {
	text, err := json.Marshal(l)
	if err != nil {
		return // encoding a line cannot fail
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.started {
		s.w.Header().Set("Content-Type", "application/json")
		s.w.WriteHeader(http.StatusOK)
		s.started = true
	}
	// If the client is gone, its context ends the build.
	_, _ = s.w.Write(append(text, '\r', '\n'))
	_ = http.NewResponseController(s.w).Flush()
}

func (s *stream) begun() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.started
}

func (s *stream) fail(text string, code int) {
	s.send(line{Error: text, Detail: &detail{Code: code, Message: text}})
}

// traces reports in BuildKit's own form, as clients that have a session want it.
type traces struct{ out *stream }

func (t traces) progress(changes *controlapi.StatusResponse) {
	data, err := proto.Marshal(changes)
	if err != nil {
		return
	}
	t.out.send(line{ID: "moby.buildkit.trace", Aux: base64.StdEncoding.EncodeToString(data)})
}

func (t traces) end(imageID string) {
	if imageID != "" {
		t.out.send(line{ID: "moby.image.id", Aux: map[string]string{"ID": imageID}})
	}
}

func (traces) failure(err error) (string, int) { return plainError(err), exitCode(err) }

// plainError is the text of an error without gRPC's prefix.
func plainError(err error) string {
	if s, ok := status.FromError(err); ok && s.Message() != "" {
		return s.Message()
	}
	return err.Error()
}

// failedStep finds the command of a build step that failed, and its exit code.
var failedStep = regexp.MustCompile(`process (".*") did not complete successfully: exit code: (\d+)`)

func exitCode(err error) int {
	found := failedStep.FindStringSubmatch(plainError(err))
	if found == nil {
		return 0
	}
	code, _ := strconv.Atoi(found[2]) // digits
	return code
}
