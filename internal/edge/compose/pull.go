package compose

import (
	"fmt"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
)

// PullMode says when a deployment looks for a newer image of a service.
type PullMode string

// The values of PullMode.
const (
	PullDefault PullMode = ""        // the file does not say
	PullMissing PullMode = "missing" // if the file names another image
	PullNever   PullMode = "never"
	PullRefresh PullMode = "refresh" // once the service has had its image for PullPolicy.After
)

// PullPolicy is the key pull_policy. Its value always is PullRefresh without a delay, and build sets Build.Needed.
type PullPolicy struct {
	Mode  PullMode
	After time.Duration `json:",omitempty"`
}

// pullPolicy converts the keys pull_policy and pull_refresh_after.
func (s *Stack) pullPolicy(c types.ServiceConfig) (PullPolicy, error) {
	at := "services." + c.Name
	if c.PullRefreshAfter != "" && c.PullPolicy != types.PullPolicyRefresh {
		s.Notes = append(s.Notes, at+".pull_refresh_after: no effect without `pull_policy: refresh`")
	}
	switch c.PullPolicy {
	case "":
		return PullPolicy{}, nil
	case types.PullPolicyMissing, types.PullPolicyIfNotPresent:
		return PullPolicy{Mode: PullMissing}, nil
	case types.PullPolicyNever:
		return PullPolicy{Mode: PullNever}, nil
	case types.PullPolicyBuild:
		if c.Build == nil {
			s.Notes = append(s.Notes, at+".pull_policy: no effect, because the service has no key build")
		}
		return PullPolicy{}, nil
	}
	fault := fmt.Errorf("%s.pull_policy: %q must be always, missing, never, build, refresh, daily, weekly or every_TIME", at, c.PullPolicy)
	if c.PullPolicy == types.PullPolicyRefresh && c.PullRefreshAfter != "" {
		c.PullPolicy = "every_" + c.PullRefreshAfter
		fault = fmt.Errorf("%s.pull_refresh_after: %q must be a time, such as 12h or 7d", at, c.PullRefreshAfter)
	}
	_, after, err := c.GetPullPolicy()
	if err != nil {
		return PullPolicy{}, fault
	}
	return PullPolicy{Mode: PullRefresh, After: after}, nil
}
