package local

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"path"
	"strings"
	"sync"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// progressLine is one line of a transfer as clients show it.
type progressLine struct {
	Stream   string          `json:"stream,omitempty"`
	Status   string          `json:"status,omitempty"`
	Progress *progressDetail `json:"progressDetail,omitempty"`
	ID       string          `json:"id,omitempty"`
	Aux      any             `json:"aux,omitempty"`
	Detail   *errorDetail    `json:"errorDetail,omitempty"`
	Error    string          `json:"error,omitempty"`
}

type progressDetail struct {
	Current int64 `json:"current,omitempty"`
	Total   int64 `json:"total,omitempty"`
}

type errorDetail struct {
	Message string `json:"message"`
}

// progressStream answers with lines of progress. The answer begins with the first line, so
// that an error before it is an ordinary one.
type progressStream struct {
	w http.ResponseWriter

	mu  sync.Mutex
	out io.Writer
}

func (s *progressStream) line(l progressLine) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.out == nil {
		s.out = httpapi.Begin(s.w, "application/json")
	}
	_ = writeLine(s.out, l)
}

func (s *progressStream) progress(p runtime.Progress) {
	l := progressLine{ID: p.ID, Status: p.Status, Aux: p.Aux}
	if p.ID != "" || p.Aux != nil {
		l.Progress = &progressDetail{Current: p.Current, Total: p.Total}
	}
	s.line(l)
}

// end finishes the answer.
func (s *progressStream) end(err error) error {
	s.mu.Lock()
	begun := s.out != nil
	s.mu.Unlock()
	if err == nil || !begun {
		if !begun && err == nil {
			httpapi.Begin(s.w, "application/json")
		}
		return err
	}
	s.line(progressLine{Detail: &errorDetail{Message: err.Error()}, Error: err.Error()})
	return errors.Join(httpapi.ErrInStream, err)
}

func (a *API) pullImage(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	if q.Get("fromSrc") != "" {
		return a.importImage(w, r)
	}
	ref, tag := q.Get("fromImage"), q.Get("tag")
	switch {
	case ref == "":
		return model.Errorf(model.Invalid, "invalid reference format: repository name must not be empty")
	case strings.HasPrefix(tag, "sha256:"):
		ref += "@" + tag
	case tag != "":
		ref += ":" + tag
	}
	s := &progressStream{w: w}
	pull := a.engine.Pull
	if named, err := reference.ParseNormalizedNamed(ref); err == nil && reference.IsNameOnly(named) {
		pull = a.engine.PullAll // clients add a tag unless they want all
	}
	err := pull(r.Context(), ref, q.Get("platform"), httpapi.RegistryAuth(r), s.progress)
	if err == nil && a.cfg.Trust != nil {
		a.cfg.Trust.Learn(r.Context(), ref, httpapi.RegistryAuth(r))
	}
	return s.end(err)
}

func (a *API) pushImage(w http.ResponseWriter, r *http.Request) error {
	ref, push := r.PathValue("name"), a.engine.PushAll
	if tag := r.URL.Query().Get("tag"); tag != "" {
		ref, push = ref+":"+tag, a.engine.Push
	}
	platform, err := platformJSON(r.URL.Query().Get("platform"))
	if err != nil {
		return err
	}
	s := &progressStream{w: w}
	return s.end(push(r.Context(), ref, platform, httpapi.RegistryAuth(r), s.progress))
}

// platformJSON reads a platform as clients name one of several that an image has, {"os":…,"architecture":…},
// and returns it as OS/ARCH[/VARIANT]. An empty text is none.
func platformJSON(text string) (string, error) {
	if text == "" {
		return "", nil
	}
	var p ocispec.Platform
	if err := json.Unmarshal([]byte(text), &p); err != nil || p.OS == "" || p.Architecture == "" {
		return "", model.Errorf(model.Invalid, `invalid platform %q: it must be like {"os":"linux","architecture":"arm64"}`, text)
	}
	return path.Join(p.OS, p.Architecture, p.Variant), nil
}

// login asks a registry whether it accepts credentials.
func (a *API) login(w http.ResponseWriter, r *http.Request) error {
	var auth registry.AuthConfig
	if err := httpapi.ReadJSON(w, r, &auth); err != nil {
		return err
	}
	token, err := a.engine.Login(r.Context(), auth)
	if model.KindOf(err) == model.Denied {
		return httpapi.Errorf(http.StatusUnauthorized, "%v", err) // clients ask for another password then
	}
	if err != nil {
		return err
	}
	return httpapi.WriteJSON(w, http.StatusOK, registry.AuthResponse{Status: "Login Succeeded", IdentityToken: token})
}

func (a *API) loadImages(w http.ResponseWriter, r *http.Request) error {
	refs, err := a.engine.Load(r.Context(), r.Body)
	if err != nil {
		return err
	}
	authz.SetChange(r.Context(), strings.Join(refs, ", "))
	s := &progressStream{w: w}
	for _, ref := range refs {
		text := "Loaded image: " + ref + "\n"
		if strings.HasPrefix(ref, "sha256:") {
			text = "Loaded image ID: " + ref + "\n"
		}
		s.line(progressLine{Stream: text})
	}
	return s.end(nil)
}

// withTags expands each name without a tag to all of its local tags, as `docker save` does.
func (a *API) withTags(ctx context.Context, refs []string) ([]string, error) {
	all, err := a.engine.ListImages(ctx)
	if err != nil {
		return nil, err
	}
	var out []string
	for _, ref := range refs {
		named, err := reference.ParseNormalizedNamed(ref)
		n := len(out)
		for _, i := range all {
			for _, tag := range i.RepoTags {
				if t, terr := reference.ParseNormalizedNamed(tag); err == nil && reference.IsNameOnly(named) &&
					terr == nil && t.Name() == named.Name() {
					out = append(out, tag)
				}
			}
		}
		if len(out) == n { // an id, or a name with a tag or digest
			out = append(out, ref)
		}
	}
	return out, nil
}

func (a *API) saveImages(w http.ResponseWriter, r *http.Request) error {
	refs := r.URL.Query()["names"]
	if name := r.PathValue("name"); name != "" {
		refs = []string{name}
	}
	if len(refs) == 0 {
		return model.Errorf(model.Invalid, "name at least one image")
	}
	refs, err := a.withTags(r.Context(), refs)
	if err != nil {
		return err
	}
	for _, ref := range refs {
		if _, err := a.engine.InspectImage(r.Context(), ref); err != nil {
			return err
		}
	}
	return httpapi.Download(w, "application/x-tar", func(out io.Writer) error { return a.engine.Save(r.Context(), refs, out) })
}
