package compose

import "regexp"

// A tag in a value names a stored variable from which the value is derived. Only the trace reads files with tagged
// values. No variable can contain a NUL byte, so none can imitate a tag.
var tagPattern = regexp.MustCompile(`\x00(\w+)\x00`)

// tagged returns a value with the tags of some variables.
func tagged(value string, names ...string) string {
	for _, name := range names {
		value = "\x00" + name + "\x00" + value
	}
	return value
}

// untagged returns a value without its tags, and their variables.
func untagged(value string) (plain string, names []string) {
	for _, match := range tagPattern.FindAllStringSubmatch(value, -1) {
		names = append(names, match[1])
	}
	return tagPattern.ReplaceAllString(value, ""), names
}

type lookupFunc = func(name string) (string, bool)

// keepTags parses an env file so that its values have the tags of all variables on which they depend. Substitution
// copies tags, except in ${NAME:+TEXT}, which shows when the file is parsed without that variable.
func keepTags(parse parseFunc, lookup lookupFunc) (map[string]string, error) {
	tags := map[string][]string{} // by the variable that the file refers to
	values, err := parse(func(name string) (string, bool) {
		value, isSet := lookup(name)
		if _, names := untagged(value); len(names) > 0 {
			tags[name] = names
		}
		return value, isSet
	})
	if err != nil {
		return nil, err
	}
	for hidden, names := range tags {
		without, err := parse(func(name string) (string, bool) {
			if name == hidden {
				return "", false
			}
			return lookup(name)
		})
		if err != nil { // the file requires it
			continue
		}
		for key, value := range values {
			plain, _ := untagged(value)
			if other, _ := untagged(without[key]); other != plain {
				values[key] = tagged(value, names...)
			}
		}
	}
	return values, nil
}
