package nodespec

import (
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api"
)

// ReadGenericResources parses a node's generic resources, each KIND=AMOUNT or KIND=NAME. A kind has one amount or any
// number of names. On error, bad is the offending entry, and the error text is phrased to follow it.
func ReadGenericResources(list []string) (out []*api.GenericResource, bad string, err error) {
	kinds := map[string][]string{}
	for _, text := range list {
		kind, value, ok := strings.Cut(text, "=")
		kind, value = strings.TrimSpace(kind), strings.TrimSpace(value)
		if !ok || kind == "" || value == "" || strings.ContainsAny(value, "=,") {
			return nil, text, errors.New("is not of the form KIND=AMOUNT or KIND=NAME")
		}
		_, err := strconv.ParseInt(value, 10, 64)
		switch others := kinds[kind]; {
		case err == nil && len(others) > 0, len(others) == 1 && isAmount(others[0]):
			return nil, text, errors.New("conflicts with an earlier entry: a kind has either one amount or non-numeric names")
		case err == nil && !isAmount(value):
			return nil, text, errors.New("is not an amount of 0 or more")
		case slices.Contains(others, value):
			return nil, text, errors.New("is listed twice")
		}
		kinds[kind] = append(kinds[kind], value)
	}
	for _, kind := range slices.Sorted(maps.Keys(kinds)) {
		for _, value := range slices.Sorted(slices.Values(kinds[kind])) {
			g := &api.GenericResource{
				Resource: &api.GenericResource_NamedResourceSpec{NamedResourceSpec: &api.NamedGenericResource{Kind: kind, Value: value}},
			}
			if n, err := strconv.ParseInt(value, 10, 64); err == nil {
				g.Resource = &api.GenericResource_DiscreteResourceSpec{DiscreteResourceSpec: &api.DiscreteGenericResource{Kind: kind, Value: n}}
			}
			out = append(out, g)
		}
	}
	return out, "", nil
}

func isAmount(text string) bool {
	n, err := strconv.ParseInt(text, 10, 64)
	return err == nil && n >= 0
}
