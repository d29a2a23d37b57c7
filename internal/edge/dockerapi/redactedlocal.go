package dockerapi

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"strings"

	"github.com/skep-dev/skep/internal/core/redact"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// This file redacts the containers, images and volumes of nodes for viewers. It edits the responses, because those may
// come from another node, which does not know the caller.

// confidentialFields returns the paths of the fields that viewers may not read in the response of a route. A path passes
// through lists.
func confidentialFields(pattern string) []string {
	config := []string{"Config.Env", "Config.Cmd", "Config.Entrypoint", "Config.Healthcheck.Test"}
	switch pattern {
	case "GET /containers/json":
		return []string{"Command"}
	case "GET /containers/{name...}/json":
		return append(config, "Path", "Args", "HostConfig.LogConfig.Config", "HostConfig.Mounts.VolumeOptions.DriverConfig.Options")
	case "GET /exec/{id}/json":
		return []string{"ProcessConfig.entrypoint", "ProcessConfig.arguments"}
	case "GET /images/{name...}/json":
		return config
	case "GET /images/{name...}/history": // it has the build arguments
		return []string{"CreatedBy"}
	case "GET /volumes", "GET /volumes/{name...}":
		return []string{"Options", "Volumes.Options"}
	case "GET /system/df":
		return []string{
			"Containers.Command", "ContainerUsage.Items.Command", "Volumes.Options", "VolumeUsage.Items.Options",
			"BuildCache.Description", "BuildCacheUsage.Items.Description",
		}
	}
	return nil
}

// redactResponse hides the confidentialFields of a route from the callers who may not read them.
func redactResponse(pattern string, h httpapi.Handler) httpapi.Handler {
	fields := confidentialFields(pattern)
	if len(fields) == 0 {
		return h
	}
	return func(w http.ResponseWriter, r *http.Request) error {
		if authz.CallerOf(r.Context()).Role.ReadsValues() {
			return h(w, r)
		}
		whole := &bufferedResponse{header: http.Header{}, status: http.StatusOK}
		if err := h(whole, r); err != nil {
			return err
		}
		var body any
		decoder := json.NewDecoder(whole)
		decoder.UseNumber()
		if err := decoder.Decode(&body); err != nil {
			return fmt.Errorf("redact the response: %w", err)
		}
		for _, path := range fields {
			hideField(body, path)
		}
		whole.header.Del("Content-Length")
		maps.Copy(w.Header(), whole.header)
		return httpapi.WriteJSON(w, whole.status, body)
	}
}

// hideField redacts the field of a JSON value at a path, if it has one.
func hideField(node any, path string) {
	switch node := node.(type) {
	case []any:
		for _, item := range node {
			hideField(item, path)
		}
	case map[string]any:
		name, rest, isNested := strings.Cut(path, ".")
		if isNested {
			hideField(node[name], rest)
		} else if value := node[name]; value != nil {
			node[name] = hiddenValue(name, value)
		}
	}
}

// hiddenValue returns what replaces the value of a field. The names of variables and options remain.
func hiddenValue(field string, value any) any {
	switch value := value.(type) {
	case map[string]any:
		for key := range value {
			value[key] = redact.Hidden
		}
		return value
	case []any:
		if field != "Env" && len(value) > 0 {
			return []any{redact.Hidden}
		}
		for i, variable := range value {
			name, _, _ := strings.Cut(fmt.Sprint(variable), "=")
			value[i] = name + "=" + redact.Hidden
		}
		return value
	}
	return redact.Hidden
}
