package ui

import (
	"bytes"
	"cmp"
	"iter"
	"slices"
	"unicode/utf8"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/printable"
)

// maxContent is the number of bytes of a config that its page shows.
const maxContent = 256 << 10

// payloadUsers returns the names of the services that use each secret and config, by its ID.
func (v *view) payloadUsers() map[string][]string {
	users := map[string][]string{}
	for s := range v.s.Services() {
		c := s.GetSpec().GetTask().GetContainer()
		for _, r := range c.GetSecrets() {
			users[r.GetSecretId()] = append(users[r.GetSecretId()], model.NameOf(s))
		}
		for _, r := range c.GetConfigs() {
			users[r.GetConfigId()] = append(users[r.GetConfigId()], model.NameOf(s))
		}
	}
	return users
}

func byName[T model.Object](a, b T) int { return cmp.Compare(model.NameOf(a), model.NameOf(b)) }

// secretsPage lists secrets and configs with the services that use them. No page shows the value of a secret.
func secretsPage(v *view) []section {
	users := v.payloadUsers()
	secrets := table{
		Columns: []column{{"Name", names}, {"Used by", prosaic}, {Name: "Created"}, {"Actions", buttons}},
		Empty:   nothing("No secrets", "Create one here, or with `skep secret create NAME FILE`."),
	}
	var someSecrets []*api.Secret
	someSecrets, secrets.Pager = paged(v, "page", visiblePayloads(v.s.Secrets()))
	for _, s := range someSecrets {
		name, action := cell{text(model.NameOf(s))}, v.button("rotate", "secret", s.GetId())
		if of := s.GetSpec().GetAnnotations().GetLabels()[secretspec.FormerSecretLabel]; of != "" {
			name, action = append(name, text(" "), tag("previous value")), v.button("unrotate", "secret", of).as("Roll back", s.GetId())
		}
		secrets.add(model.NameOf(s), name, linksTo("service", sortedSet(users[s.GetId()])), cell{whenStamp(s.GetMeta().GetCreatedAt())},
			cell{action})
	}
	configs := table{
		Columns: []column{{"Name", names}, {"Used by", prosaic}, {Name: "Created"}, {"Size", numeric}},
		Empty:   nothing("No configs", "Create one here, with `docker config create NAME FILE`, or under `configs` in a compose file."),
	}
	var someConfigs []*api.Config
	someConfigs, configs.Pager = paged(v, "configs", visiblePayloads(v.s.Configs()))
	for _, c := range someConfigs {
		name := cell{linkTo("config", model.NameOf(c))}
		if c.GetSpec().GetAnnotations().GetLabels()[secretspec.FormerConfigLabel] != "" {
			name = append(name, text(" "), tag("previous version"))
		}
		configs.add(model.NameOf(c), name, linksTo("service", sortedSet(users[c.GetId()])),
			cell{whenStamp(c.GetMeta().GetCreatedAt())}, cell{sizeSpan(int64(len(c.GetSpec().GetData())))})
	}
	return []section{
		{ID: "actions", Plain: true, Blocks: []block{toolbar{v.button("newsecret"), v.button("newconfig")}.block("secret-actions")}},
		card("secrets-card", "Secrets", secrets.block("secrets")), card("configs-card", "Configs", configs.block("configs")),
	}
}

// configPage shows the content of a config to those who may read it through the API too.
func configPage(v *view) []section {
	c := v.s.Config(v.s.IDByName(model.Configs, v.name()))
	if c == nil {
		return v.notFound("config")
	}
	data := c.GetSpec().GetData()
	var head summary
	head.Facts.add("Used by", linksTo("service", sortedSet(v.payloadUsers()[c.GetId()]))...)
	head.Facts.add("Created", whenStamp(c.GetMeta().GetCreatedAt()))
	head.Facts.add("Size", sizeSpan(int64(len(data))))
	head.Facts.add("Template driver", text(c.GetSpec().GetTemplating().GetName()))
	if !v.readsValues() {
		hidden := nothing("The content is hidden", "It needs the role operator.")
		return []section{head.section(), card("content-card", "Content", hidden.block("hidden"))}
	}
	inspect := "`docker config inspect --pretty " + printable.Command(model.NameOf(c)) + "` prints all of it."
	if !utf8.Valid(data) || bytes.IndexByte(data, 0) >= 0 {
		return []section{head.section(), card("content-card", "Content", nothing("The content is not UTF-8 text", inspect).block("binary"))}
	}
	shown := bytes.ToValidUTF8(data[:min(len(data), maxContent)], nil) // the cut may split a character
	content := card("content-card", "Content", block{ID: "config-content", Template: "file", Data: string(shown)})
	if len(data) > maxContent {
		content.Blocks = append(content.Blocks, footnotes("truncated", "", []string{"The content is truncated: " + inspect}))
	}
	return []section{head.section(), content}
}

// visiblePayloads returns the secrets or configs that have not been removed, by name.
func visiblePayloads[T model.Object](all iter.Seq[T]) []T {
	return slices.DeleteFunc(slices.SortedFunc(all, byName), func(o T) bool { return secretspec.IsRemoved(o) })
}
