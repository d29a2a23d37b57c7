package notify

import (
	"cmp"
	"net/url"
	"regexp"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// The formats of messages.
const (
	JSON    = "json"
	Slack   = "slack"
	Text    = "text"
	Discord = "discord"
	Teams   = "teams"
	Gotify  = "gotify"
)

// minKey is the minimum length of a signing key, in bytes.
const minKey = 16

var nameForm = regexp.MustCompile(`^[a-z0-9][a-z0-9_-]{0,62}$`)

// Records declares the records of targets, by name. A scoped snapshot has none.
func Records() store.Collection[*skepv1.NotifyRecord] {
	return store.Collection[*skepv1.NotifyRecord]{Kind: model.NotifyKind, Description: "a receiver of notifications"}
}

// Settings declares what applies to a swarm without targets.
func Settings() store.Setting[*skepv1.NotifySettings] {
	return store.Setting[*skepv1.NotifySettings]{Kind: model.NotifySettingsKind, Description: "the swarm may lack notifications"}
}

// CheckName validates the name of a target. Its error does not quote it, because it may be a URL in the wrong place.
func CheckName(name string) error {
	if !nameForm.MatchString(name) {
		return model.Invalidf("the name of a notification target has up to 63 lower-case letters, digits, - and _")
	}
	return nil
}

// Check validates a target. Its errors never quote a URL or the key.
func Check(t *skepv1.NotifyTarget) error {
	invalid := func(format string, args ...any) error {
		return model.Invalidf("notification target %s: "+format, append([]any{t.GetName()}, args...)...)
	}
	switch {
	case CheckName(t.GetName()) != nil:
		return CheckName(t.GetName())
	case t.GetUrl() == "" && t.GetHeartbeatUrl() == "":
		return invalid("give a URL for messages, a heartbeat URL, or both")
	case t.GetUrl() != "" && !validURL(t.GetUrl()):
		return invalid("the URL must begin with https:// or http:// and a host")
	case t.GetHeartbeatUrl() != "" && !validURL(t.GetHeartbeatUrl()):
		return invalid("the heartbeat URL must begin with https:// or http:// and a host")
	case t.GetUrl() == "" && (t.GetFormat()+t.GetKey() != "" || len(t.GetStacks()) > 0):
		return invalid("a format, a key and stacks apply only to messages: give a URL for them")
	case t.GetUrl() != "" && !slices.Contains([]string{JSON, Slack, Discord, Teams, Gotify, Text}, t.GetFormat()):
		return invalid("the format %q must be json, slack, discord, teams, gotify or text", t.GetFormat())
	case (t.GetFormat() == JSON || t.GetKey() != "") && len(t.GetKey()) < minKey:
		return invalid("the signing key must have at least %d characters", minKey)
	}
	for _, stack := range t.GetStacks() {
		if !stackname.Valid(stack) {
			return invalid("%q is not the name of a stack", stack)
		}
	}
	return nil
}

// Rotate gives a target the credentials of a request. It fails if the target has no such credential to replace, and the
// target must not be stored then.
func Rotate(t *skepv1.NotifyTarget, req *skepv1.RotateTargetRequest) error {
	lacks := func(what string) error {
		return model.Invalidf("notification target %s has no %s to replace: see `skep notify rotate --help`", t.GetName(), what)
	}
	switch {
	case req.GetUrl()+req.GetKey()+req.GetHeartbeatUrl() == "":
		return model.Invalidf("notification target %s: give a new URL, signing key or heartbeat URL", t.GetName())
	case req.GetUrl() != "" && t.GetUrl() == "":
		return lacks("URL for messages")
	case req.GetKey() != "" && t.GetKey() == "":
		return lacks("signing key")
	case req.GetHeartbeatUrl() != "" && t.GetHeartbeatUrl() == "":
		return lacks("heartbeat URL")
	}
	t.Url, t.Key = cmp.Or(req.GetUrl(), t.GetUrl()), cmp.Or(req.GetKey(), t.GetKey())
	t.HeartbeatUrl = cmp.Or(req.GetHeartbeatUrl(), t.GetHeartbeatUrl())
	return Check(t)
}

func validURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && (u.Scheme == "https" || u.Scheme == "http") && u.Hostname() != ""
}

// Failure says why the last message or heartbeat to a target was not accepted, or returns "".
func Failure(r *skepv1.NotifyRecord) string {
	switch {
	case r.GetError() != "":
		return "messages are not delivered: " + r.GetError()
	case r.GetHeartbeatError() != "":
		return "the heartbeat is not delivered: " + r.GetHeartbeatError()
	case r.GetRejection() != "":
		return "a message was dropped at " + r.GetRejectedAt().AsTime().Format("15:04 MST") + ", because " + r.GetRejection() +
			": check the format; a successful test clears this"
	default:
		return ""
	}
}
