package httpapi

import "testing"

func TestAction(t *testing.T) {
	for summary, want := range map[string]string{
		"": "", "removed service": "remove service", "listed the users": "list the users", "rolled back stack": "roll back stack",
		"stopped container": "stop container", "applied the policy": "apply the policy", "left the swarm": "leave the swarm",
		"added user": "add user", "read the audit log": "read the audit log",
	} {
		if got := (&Route{Summary: summary}).Action(); got != want {
			t.Errorf("%q becomes %q, want %q", summary, got, want)
		}
	}
}
