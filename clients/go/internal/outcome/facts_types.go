package outcome

import (
	"reflect"
	"slices"
	"strings"
)

const maxTypes, maxTypeBytes = 16, 128

// The errors of these packages say nothing about a dependency by their types.
var generalPackages = strings.Fields("context errors fmt internal/poll io/fs net net/http net/url os syscall")

// A typeList has qualified names, separated by spaces. Unlike a slice, it is comparable.
type typeList string

func (l typeList) names() []string { return strings.Fields(string(l)) }

// with appends the names that are new, as far as there is room.
func (l typeList) with(outer typeList) typeList {
	if l == "" || outer == "" {
		return l + outer
	}
	names := l.names()
	for _, name := range outer.names() {
		if len(names) < maxTypes && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return typeList(strings.Join(names, " "))
}

// typesOf names a type, and then the errors that it embeds, which are Go's form of bases.
func typesOf(t reflect.Type) typeList {
	types := reportedName(t)
	if t = withoutPointer(t); t.Kind() == reflect.Struct {
		for _, field := range reflect.VisibleFields(t) {
			if field.Anonymous && reflect.PointerTo(withoutPointer(field.Type)).Implements(errorType) {
				types = types.with(reportedName(field.Type))
			}
		}
	}
	return types
}

func reportedName(t reflect.Type) typeList {
	t, name := withoutPointer(t), qualifiedName(t)
	if t.PkgPath() == "" || len(name) > maxTypeBytes || slices.Contains(generalPackages, t.PkgPath()) || reflect.PointerTo(t) == publicErrors.Failure {
		return ""
	}
	return typeList(name)
}

// qualifiedName is such as "mysql.MySQLError". It lacks the type arguments.
func qualifiedName(t reflect.Type) string {
	name, _, _ := strings.Cut(withoutPointer(t).String(), "[")
	return name
}
