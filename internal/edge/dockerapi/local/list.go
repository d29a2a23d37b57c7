package local

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	units "github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// localID makes the id of a local network: 64 hex digits.
func localID(daemon, name string) string {
	sum := sha256.Sum256([]byte(daemon + "/" + name))
	return hex.EncodeToString(sum[:])
}

func (a *API) listContainers(w http.ResponseWriter, r *http.Request) error {
	f, err := httpapi.RequestFilters(r, "id", "name", "label", "status", "exited", "ancestor", "before", "since", "health",
		"volume", "network", "publish", "expose", "is-task", "isolation", "label!", "annotation")
	if err != nil {
		return err
	}
	limit := 0
	if text := r.URL.Query().Get("limit"); text != "" {
		limit, err = strconv.Atoi(text)
		if err != nil {
			return model.Errorf(model.Invalid, "invalid value for \"limit\": %v", err)
		}
	}
	inspected, err := a.engine.List(r.Context())
	if err != nil {
		return err
	}
	all := httpapi.Bool(r, "all") || limit > 0 || f.Has("status") || f.Has("exited")
	keep, err := a.newSelector(r.Context(), f, inspected)
	if err != nil {
		return err
	}
	linked := linkNames(inspected)
	out := []container.Summary{}
	for _, c := range inspected {
		a.nameNetworks(c)
		if (!all && !c.State.Running) || !keep(c) {
			continue
		}
		if httpapi.Bool(r, "size") {
			if err := a.addSizes(r.Context(), c); err != nil {
				return err
			}
		}
		s := a.summary(r, c)
		s.Names = append(s.Names, linked[c.Name]...)
		out = append(out, s)
		if limit > 0 && len(out) == limit {
			break
		}
	}
	return httpapi.WriteJSON(w, http.StatusOK, out)
}

// linkNames returns the extra names that links give containers: "/web/db" for the target of web's link db.
func linkNames(all []*container.InspectResponse) map[string][]string {
	out := map[string][]string{}
	for _, c := range all {
		for _, link := range c.HostConfig.Links {
			if to, name, ok := strings.Cut(link, ":"); ok {
				out[to] = append(out[to], name)
			}
		}
	}
	return out
}

// summary is one line of `docker ps`.
func (a *API) summary(r *http.Request, c *container.InspectResponse) container.Summary {
	s := container.Summary{
		ID: c.ID, Names: []string{c.Name}, Image: c.Config.Image, ImageID: c.Image,
		Command: strings.TrimSpace(c.Path + " " + strings.Join(c.Args, " ")),
		Created: created(c).Unix(), Ports: ports(c), Labels: c.Config.Labels,
		State: c.State.Status, Status: status(c, time.Now()), Mounts: c.Mounts,
	}
	if s.Labels == nil {
		s.Labels = map[string]string{}
	}
	s.HostConfig.NetworkMode, s.HostConfig.Annotations = string(c.HostConfig.NetworkMode), c.HostConfig.Annotations
	if c.NetworkSettings != nil {
		s.NetworkSettings = &container.NetworkSettingsSummary{Networks: c.NetworkSettings.Networks}
	}
	if !httpapi.RequestVersion(r).Before(52) && c.State.Health != nil {
		s.Health = &container.HealthSummary{Status: c.State.Health.Status, FailingStreak: c.State.Health.FailingStreak}
	}
	if c.SizeRw != nil && c.SizeRootFs != nil {
		s.SizeRw, s.SizeRootFs = *c.SizeRw, *c.SizeRootFs
	}
	return s
}

func ports(c *container.InspectResponse) []container.PortSummary {
	out := []container.PortSummary{}
	if c.NetworkSettings == nil {
		return out
	}
	for port, bindings := range c.NetworkSettings.Ports {
		if len(bindings) == 0 {
			out = append(out, container.PortSummary{PrivatePort: port.Num(), Type: string(port.Proto())})
		}
		for _, b := range bindings {
			n, err := strconv.ParseUint(b.HostPort, 10, 16)
			if err != nil {
				continue
			}
			out = append(out, container.PortSummary{IP: b.HostIP, PrivatePort: port.Num(), PublicPort: uint16(n), Type: string(port.Proto())})
		}
	}
	slices.SortFunc(out, func(a, b container.PortSummary) int {
		return int(a.PrivatePort)*100000 + int(a.PublicPort) - int(b.PrivatePort)*100000 - int(b.PublicPort)
	})
	return out
}

// status is the sentence that `docker ps` shows.
func status(c *container.InspectResponse, now time.Time) string {
	since := func(text string) string {
		t, err := time.Parse(time.RFC3339Nano, text)
		if err != nil || t.IsZero() {
			return "Less than a second"
		}
		return units.HumanDuration(now.Sub(t))
	}
	switch c.State.Status {
	case container.StateRunning:
		text := "Up " + since(c.State.StartedAt)
		if c.State.Health != nil {
			switch c.State.Health.Status {
			case container.Starting:
				text += " (health: starting)"
			case container.Healthy, container.Unhealthy:
				text += " (" + string(c.State.Health.Status) + ")"
			case container.NoHealthcheck:
			}
		}
		return text
	case container.StatePaused:
		return "Up " + since(c.State.StartedAt) + " (Paused)"
	case container.StateRestarting:
		return fmt.Sprintf("Restarting (%d) %s ago", c.State.ExitCode, since(c.State.FinishedAt))
	case container.StateExited:
		return fmt.Sprintf("Exited (%d) %s ago", c.State.ExitCode, since(c.State.FinishedAt))
	case container.StateCreated:
		return "Created"
	case container.StateRemoving:
		return "Removal In Progress"
	case container.StateDead:
		return "Dead"
	default:
		return string(c.State.Status)
	}
}
