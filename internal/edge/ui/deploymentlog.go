package ui

import (
	"encoding/json"
	"errors"
	"fmt"
	"mime"
	"net/http"
	"strconv"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
)

// This file serves the log of a deployment. It has up to 2 MiB, so the script fetches what is new, apart from the
// page's blocks.

// logRoute is the API route for logs. Users who may not call it see no errors and warnings of deployments either.
const logRoute = "GET /skep/v1/stacks/{name}/summaries/{id}/log"

func (v *view) deploymentLogCard(d *skepv1.DeploymentSummary) section {
	if lacks := v.needs(logRoute); lacks != "" {
		return card("log-card", "Log", nothing("The log, the error and the warnings are hidden", lacks+".").block("log-hidden"))
	}
	source := address("deploymentlog", "name", d.GetStack(), "id", d.GetId())
	out := card("log-card", "Log", block{ID: "log", Template: "deploymentlog", Data: source})
	out.More = link("Download", source+"&format=text")
	return out
}

// logPart is what a log has after the attempt and the offset of a request.
type logPart struct {
	Text    string `json:"text"`
	Attempt string `json:"attempt"`
	Offset  uint64 `json:"offset"`
	// Missing says why there is no log, or only a part of it.
	Missing string `json:"missing"`
	// Open is true until the deployment has ended.
	Open bool `json:"open"`
}

// deploymentLog responds with a logPart, or with format=text with the whole log as a file.
func (u *UI) deploymentLog(w http.ResponseWriter, r *http.Request) error {
	if err := checkLogOrigin(r); err != nil {
		return err
	}
	query := r.URL.Query()
	req := &skepv1.GetDeploymentLogRequest{Stack: query.Get("name"), Id: query.Get("id"), Attempt: query.Get("attempt")}
	if req.GetStack() == "" || req.GetId() == "" {
		return model.Invalidf("the address of a log needs the name of a stack and the id of a deployment")
	}
	req.Offset, _ = strconv.ParseUint(query.Get("offset"), 10, 64) // anything else selects the beginning
	log, err := u.as(r).skep.DeploymentLog(r.Context(), req)
	if refusal, ok := errors.AsType[*skepclient.Error](err); ok {
		return sendStatus(w, r, refusal.StatusCode, "text/plain; charset=utf-8", []byte(plain(err)))
	} else if err != nil {
		return err
	}
	w.Header().Set("Cache-Control", "no-store")
	if query.Get("format") == "text" {
		return sendLogFile(w, r, log)
	}
	data, err := json.Marshal(logPart{
		Text: log.GetText(), Attempt: log.GetAttempt(), Offset: log.GetOffset(), Missing: capitalized(log.GetMissing()),
		Open: deployments.IsOpen(log.GetSummary()),
	})
	if err != nil {
		return fmt.Errorf("send the log: %w", err)
	}
	return send(w, r, "application/json", data)
}

func sendLogFile(w http.ResponseWriter, r *http.Request, log *skepv1.GetDeploymentLogResponse) error {
	content := log.GetText()
	if log.GetMissing() != "" {
		content += "[" + log.GetMissing() + "]\n"
	}
	name := log.GetSummary().GetStack() + "-" + deployments.ShortID(log.GetSummary()) + ".log"
	w.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": name}))
	return send(w, r, "text/plain; charset=utf-8", []byte(content))
}
