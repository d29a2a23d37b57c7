package skepapi

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

const (
	// askUsers bounds how long nodes are asked, and askedAtOnce how many of them at a time.
	askUsers    = 10 * time.Second
	askedAtOnce = 16
)

// addRootUsers adds to the no-root rule's findings the services whose images default to root.
func (a *API) addRootUsers(r *http.Request, list *skepv1.ListPoliciesResponse) error {
	if !slices.ContainsFunc(list.GetPolicies(), func(p *skepv1.PolicyInfo) bool {
		return p.GetRule() == admissionrules.NoRoot && p.GetMode() != string(admissionrules.Off)
	}) {
		return nil
	}
	seen, err := cluster.View(r.Context(), a.Manager)
	if err != nil {
		return err
	}
	found, err := a.rootUsers(r, seen, admissionrules.FromInfo(list.GetPolicies(), seen.Policy().GetTeams()))
	for _, rule := range list.GetPolicies() {
		for service, findings := range found {
			for _, f := range findings {
				if f.Rule == rule.GetRule() && f.Team == rule.GetTeam() &&
					!slices.ContainsFunc(rule.GetFindings(), func(has *skepv1.PolicyFinding) bool { return has.GetService() == service }) {
					rule.Findings = append(rule.Findings, &skepv1.PolicyFinding{Service: service, What: f.What, Instead: f.Instead})
				}
			}
		}
		slices.SortStableFunc(rule.GetFindings(), func(a, b *skepv1.PolicyFinding) int { return cmp.Compare(a.GetService(), b.GetService()) })
	}
	return err
}

// rootUsers returns, by service, the violations of the no-root rule by images that default to root. Managers do not know
// an image's user, so one node is queried per image.
func (a *API) rootUsers(r *http.Request, seen *store.Snapshot, set admissionrules.Set) (map[string][]admissionrules.Finding, error) {
	found := map[string][]admissionrules.Finding{}
	services := map[string][]string{} // by image
	ask := map[string]string{}        // the container to ask about, by image
	for s := range seen.Services() {
		name := s.GetSpec().GetAnnotations().GetName()
		t := runningTask(seen, s.GetId())
		if root, _ := admissionrules.StartsAs(t.GetSpec().GetContainer().GetUser()); root || set.OnNode(t) == admissionrules.Off {
			continue
		}
		image := t.GetSpec().GetContainer().GetImage()
		services[image] = append(services[image], name)
		ask[image] = t.GetStatus().GetContainer().GetContainerId()
	}
	ctx, cancel := context.WithTimeout(r.Context(), askUsers)
	defer cancel()
	var group errgroup.Group
	group.SetLimit(askedAtOnce)
	var mu sync.Mutex
	for image, id := range ask {
		group.Go(func() error {
			user, err := a.containerUser(r.WithContext(ctx), id)
			if root, _ := admissionrules.StartsAs(user); err == nil && user != "" && !root {
				return nil
			}
			mu.Lock()
			defer mu.Unlock()
			for _, name := range services[image] {
				for _, f := range set.RootFindings(name, image) {
					if err != nil {
						f.What = "perhaps " + f.What + ", as its node did not answer"
					}
					found[name] = append(found[name], f)
				}
			}
			return nil
		})
	}
	return found, group.Wait()
}

func runningTask(s *store.Snapshot, service string) *api.Task {
	for t := range s.TasksByService(service) {
		if t.GetStatus().GetState() == api.TaskState_RUNNING && t.GetDesiredState() == api.TaskState_RUNNING &&
			t.GetStatus().GetContainer().GetContainerId() != "" {
			return t
		}
	}
	return nil
}

// containerUser returns the user of a task's container, wherever it is. The caller of r asks for it, or the daemon for an
// auditor, who may not inspect containers.
func (a *API) containerUser(r *http.Request, containerID string) (string, error) {
	ctx := r.Context()
	if authz.CallerOf(ctx).Role == users.Auditor {
		ctx = authz.WithPeer(ctx, "daemon")
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "/containers/"+containerID+"/json", http.NoBody)
	if err != nil {
		return "", err
	}
	resp, err := httpapi.InProcess(a.Docker, r).RoundTrip(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close() //nolint:errcheck // it is in memory
	var c container.InspectResponse
	if err := json.NewDecoder(resp.Body).Decode(&c); err != nil {
		return "", err
	}
	if c.Config == nil { // the body is an error
		return "", model.Errorf(model.Unavailable, "container %s cannot be inspected", containerID)
	}
	return c.Config.User, nil
}
