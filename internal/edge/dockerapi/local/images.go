package local

import (
	"log/slog"
	"net/http"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

func (a *API) listImages(w http.ResponseWriter, r *http.Request) error {
	f, err := httpapi.RequestFilters(r, "dangling", "label", "label!", "before", "since", "until", "reference")
	if err != nil {
		return err
	}
	// Versions before 1.41 of the API have the pattern in a parameter of its own.
	if name := r.URL.Query().Get("filter"); name != "" && httpapi.RequestVersion(r).Before(41) {
		if f == nil {
			f = httpapi.Filters{}
		}
		f["reference"] = append(f["reference"], name)
	}
	keep, err := a.newImageSelector(r.Context(), f)
	if err != nil {
		return err
	}
	all, err := a.engine.ListImages(r.Context())
	if err != nil {
		return err
	}
	users, err := a.imageUsers(r)
	if err != nil {
		return err
	}
	shared := map[string]int64{}
	if httpapi.Bool(r, "shared-size") {
		shared, _, err = a.sharedSizes(r.Context(), all)
		if err != nil {
			return err
		}
	}
	manifests, err := a.askedManifests(r)
	if err != nil {
		return err
	}
	out := []legacyImage{}
	for _, i := range all {
		ok, err := keep(r.Context(), &i)
		if err != nil {
			return err
		}
		if !ok {
			continue
		}
		i.SharedSize, i.Containers, i.Manifests = -1, users[i.ID], manifests[i.ID]
		if n, ok := shared[i.ID]; ok {
			i.SharedSize = n
		}
		out = append(out, imageFor(r, i))
	}
	return httpapi.WriteJSON(w, http.StatusOK, out)
}

// askedManifests returns the manifests of each image if the client asks for them. Clients take platforms and the size
// of the content from there.
func (a *API) askedManifests(r *http.Request) (map[string][]image.ManifestSummary, error) {
	if !httpapi.Bool(r, "manifests") || httpapi.RequestVersion(r).Before(47) {
		return nil, nil //nolint:nilnil // none are asked for
	}
	return a.engine.ImageManifests(r.Context())
}

// legacyImage is an image with the fields that older clients expect.
type legacyImage struct {
	image.Summary
	VirtualSize int64 `json:",omitempty"`
}

// imageFor completes an image for the client that asks.
func imageFor(r *http.Request, i image.Summary) legacyImage {
	version := httpapi.RequestVersion(r)
	if i.RepoTags == nil {
		i.RepoTags = []string{}
	}
	if i.RepoDigests == nil {
		i.RepoDigests = []string{}
	}
	if i.Labels == nil {
		i.Labels = map[string]string{}
	}
	if version.Before(43) && len(i.RepoTags) == 0 {
		i.RepoTags, i.RepoDigests = []string{"<none>:<none>"}, []string{"<none>@<none>"}
	}
	out := legacyImage{Summary: i}
	if version.Before(44) {
		out.VirtualSize = i.Size
	}
	return out
}

// imageUsers counts the containers of each image.
func (a *API) imageUsers(r *http.Request) (map[string]int64, error) {
	all, err := a.engine.List(r.Context())
	if err != nil {
		return nil, err
	}
	users := map[string]int64{}
	for _, c := range all {
		users[c.Image]++
	}
	return users, nil
}

func (a *API) inspectImage(w http.ResponseWriter, r *http.Request) error {
	i, err := a.engine.InspectImage(r.Context(), r.PathValue("name"))
	if err != nil {
		return err
	}
	manifests, err := a.askedManifests(r)
	if err != nil {
		return err
	}
	i.Manifests = manifests[i.ID]
	if httpapi.RequestVersion(r).Before(44) {
		return httpapi.WriteJSON(w, http.StatusOK, struct {
			*image.InspectResponse
			VirtualSize int64
		}{i, i.Size})
	}
	return httpapi.WriteJSON(w, http.StatusOK, i)
}

func (a *API) imageHistory(w http.ResponseWriter, r *http.Request) error {
	h, err := a.engine.History(r.Context(), r.PathValue("name"))
	if err != nil {
		return err
	}
	if h == nil {
		h = []image.HistoryResponseItem{}
	}
	return httpapi.WriteJSON(w, http.StatusOK, h)
}

func (a *API) tagImage(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	target := q.Get("repo")
	if target == "" {
		return model.Errorf(model.Invalid, "invalid reference format: repository name must not be empty")
	}
	if tag := q.Get("tag"); tag != "" {
		target += ":" + tag
	}
	authz.SetChange(r.Context(), "as "+target)
	if err := checkName(target); err != nil {
		return err
	}
	if err := a.engine.Tag(r.Context(), r.PathValue("name"), target); err != nil {
		return err
	}
	return httpapi.Empty(w, http.StatusCreated)
}

// checkName refuses a name that would read as the digest of another image.
func checkName(name string) error {
	if named, err := reference.ParseNormalizedNamed(name); err == nil && reference.FamiliarName(named) == "sha256" {
		return model.Errorf(model.Invalid, "refusing to create an ambiguous tag using digest algorithm as name")
	}
	return nil
}

func (a *API) removeImage(w http.ResponseWriter, r *http.Request) error {
	removed, err := a.engine.RemoveImage(r.Context(), r.PathValue("name"), httpapi.Bool(r, "force"))
	if err != nil {
		return err
	}
	if removed == nil {
		removed = []image.DeleteResponse{}
	}
	return httpapi.WriteJSON(w, http.StatusOK, removed)
}

// pruneOptions reads the filters that all prunes share.
func pruneOptions(r *http.Request, more ...string) (runtime.PruneOptions, httpapi.Filters, error) {
	f, err := httpapi.RequestFilters(r, append([]string{"until", "label", "label!"}, more...)...)
	if err != nil {
		return runtime.PruneOptions{}, nil, err
	}
	opts := runtime.PruneOptions{Labels: f["label"], NotLabels: f["label!"]}
	opts.Until, err = f.Until(time.Now())
	return opts, f, err
}

func (a *API) pruneImages(w http.ResponseWriter, r *http.Request) error {
	opts, f, err := pruneOptions(r, "dangling")
	if err != nil {
		return err
	}
	dangling, err := f.Bool("dangling", true)
	if err != nil {
		return err
	}
	opts.All = !dangling
	deleted, reclaimed, err := a.engine.PruneImages(r.Context(), opts)
	if err != nil {
		return err
	}
	return httpapi.WriteJSON(w, http.StatusOK, image.PruneReport{ImagesDeleted: deleted, SpaceReclaimed: reclaimed})
}

func (a *API) pruneContainers(w http.ResponseWriter, r *http.Request) error {
	opts, f, err := pruneOptions(r)
	if err != nil {
		return err
	}
	all, err := a.engine.List(r.Context())
	if err != nil {
		return err
	}
	report := container.PruneReport{ContainersDeleted: []string{}}
	for _, c := range all {
		_, task := c.Config.Labels[model.TaskLabel]
		switch {
		case c.State.Running, task, // a paused or restarting one runs too
			!f.Labels("label", c.Config.Labels),
			f.Has("label!") && f.Labels("label!", c.Config.Labels),
			!opts.Until.IsZero() && !created(c).Before(opts.Until):
			continue
		}
		size, err := a.written(r.Context(), c)
		if err != nil {
			size = 0 // it is removed all the same
		}
		if err := a.engine.Remove(r.Context(), c.ID, false, false); err != nil {
			// A container started or removed concurrently is not an error, and no failure stops the prune.
			if kind := model.KindOf(err); kind != model.NotFound && kind != model.Conflict {
				a.log.Warn("container was not pruned", slog.String("container_id", c.ID), slog.Any("error", err))
			}
			continue
		}
		report.ContainersDeleted = append(report.ContainersDeleted, c.ID)
		report.SpaceReclaimed += uint64(max(size, 0))
	}
	return httpapi.WriteJSON(w, http.StatusOK, report)
}
