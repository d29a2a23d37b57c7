package reason

import (
	"strings"

	"github.com/skep-dev/skep/api"
)

// This file reads the texts that Docker Engines and earlier versions of Skep write. No other code derives a reason from
// a text.

func ofLegacyTask(s *api.TaskStatus) (r Reason) {
	if strings.HasSuffix(s.GetMessage(), ", as root") {
		r = r.With(RunsAsRoot)
	}
	text, _, _ := strings.Cut(s.GetErr(), "; last log lines: ")
	if text == "" {
		return r
	}
	add := func(code Code, applies bool) {
		if applies {
			r = r.With(code)
		}
	}
	if why, ok := strings.CutPrefix(text, "no suitable node"); ok {
		add(InsufficientResources, strings.Contains(why, "insufficient resources"))
		add(VolumesHeld, strings.HasPrefix(why, " (waiting for the ") || strings.HasPrefix(why, " (stopped for the backup of "))
		add(VolumeNodeAway, strings.Contains(why, ", which has a minute to return"))
		return r.With(NoSuitableNode)
	}
	if before, _, ok := strings.Cut(text, " has no free address left"); ok {
		_, r.Subject, _ = strings.Cut(before, "network ")
		return r.With(NoFreeAddress)
	}
	text, _, _ = strings.Cut(text, ": last health check: ")
	for _, suffix := range []string{
		"the node restarted", "the container was gone when the daemon came back, as after a restart of the node",
		"stopped because the node was shut down", "killed by fencing, because the node could not renew its lease",
	} {
		add(NodeFault, strings.HasSuffix(text, suffix))
	}
	add(ImageUnavailable, s.GetState() == api.TaskState_REJECTED && strings.Contains(strings.ToLower(text), "image"))
	add(NotReady, strings.HasPrefix(text, "not ready"))
	add(Unhealthy, strings.Contains(text, "unhealthy container"))
	add(FormerMount, strings.HasPrefix(text, "stopped because it wrote "))
	return r
}

func ofLegacyNode(message string) (r Reason) {
	switch {
	case strings.HasPrefix(message, "heartbeat failure together with most nodes"):
		r = New(MassOutage)
	case strings.HasPrefix(message, "its daemon stopped, and its containers with it"):
		r = New(ShutDown)
	}
	if strings.HasSuffix(message, "; its fenced tasks have stopped") {
		r = r.With(LeasesExpired)
	}
	return r
}

// withoutLegacyOutput finds the output of a container by the words before it. Skep up to 0.31.0 has no field for it.
func withoutLegacyOutput(text string) string {
	text, _, _ = strings.Cut(text, "; last log lines: ")
	text, _, _ = strings.Cut(text, ": last health check: ")
	if before, _, found := strings.Cut(text, "not ready: "); found {
		text = before + "not ready"
	}
	const exited = " exited with status "
	if before, after, found := strings.Cut(text, exited); found {
		code, _, _ := strings.Cut(after, ":")
		return before + exited + code
	}
	return text
}
