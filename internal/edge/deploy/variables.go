package deploy

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	skepclient "github.com/skep-dev/skep/client"
)

// StoredVariables returns the variables that the swarm stores, by stack: for one, or for all if stack is "". An older
// swarm has none, and a user who may not read them cannot deploy either.
func StoredVariables(ctx context.Context, api *skepclient.Client, stack string) (map[string]map[string]string, error) {
	list, err := api.ListVariables(ctx, stack)
	response, _ := errors.AsType[*skepclient.Error](err)
	isRefused := response != nil && (response.StatusCode == http.StatusForbidden || response.StatusCode == http.StatusNotImplemented)
	if err != nil && !isRefused && !errors.Is(err, skepclient.ErrNotSupported) {
		return nil, fmt.Errorf("read the stored variables: %w", err)
	}
	values := map[string]map[string]string{}
	for _, v := range list.GetStacks() {
		values[v.GetStack()] = v.GetValues()
	}
	return values, nil
}
