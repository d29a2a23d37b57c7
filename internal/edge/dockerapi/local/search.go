package local

import (
	"net/http"
	"slices"
	"strconv"

	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// How many repositories `docker search` shows, and the most that it can ask for.
const usualResults, mostResults = 25, 100

// searchImages asks Docker Hub for repositories.
func (a *API) searchImages(w http.ResponseWriter, r *http.Request) error {
	f, err := httpapi.RequestFilters(r, "is-automated", "is-official", "stars")
	if err != nil {
		return err
	}
	official, err := f.Bool("is-official", false)
	if err != nil {
		return err
	}
	automated, err := f.Bool("is-automated", false)
	if err != nil {
		return err
	}
	stars := 0
	for _, text := range f["stars"] {
		n, err := strconv.Atoi(text)
		if err != nil {
			return model.Errorf(model.Invalid, "invalid filter 'stars=%s'", text)
		}
		stars = max(stars, n)
	}
	limit := usualResults
	if text := r.URL.Query().Get("limit"); text != "" {
		limit, err = strconv.Atoi(text)
		if err != nil || limit < 0 || limit > mostResults {
			return model.Errorf(model.Invalid, "limit %s is outside the range of [1, %d]", text, mostResults)
		}
		if limit == 0 { // clients send 0 for the default
			limit = usualResults
		}
	}
	out := []registry.SearchResult{}
	if automated { // Docker Hub no longer reports automated builds
		return httpapi.WriteJSON(w, http.StatusOK, out)
	}
	found, err := a.engine.Search(r.Context(), r.URL.Query().Get("term"), limit)
	if err != nil {
		return err
	}
	out = append(out, slices.DeleteFunc(found, func(s registry.SearchResult) bool {
		return s.StarCount < stars || f.Has("is-official") && s.IsOfficial != official
	})...)
	return httpapi.WriteJSON(w, http.StatusOK, out)
}
