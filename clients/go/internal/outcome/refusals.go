package outcome

import (
	"cmp"
	"net"
	"reflect"
	"strconv"
)

// A database quotes the values that it refuses, and wrappers and groups copy its text. This file
// keeps those texts out of reasons: "Reasons" in docs/internals/protocol.md.

// quotingTypes are the client errors of ORMs that have no code, and whose texts can have a value.
var quotingTypes = map[string]bool{"ent.ConstraintError": true, "ent.ValidationError": true}

// refusals are the errors of a tree with which a database has refused a request as wrong.
type refusals struct {
	count int
	// The type and the code of the first one, the innermost first.
	text string
	// The first real failure of a database or the network. Its text has no text of a refusal.
	failure error
}

// textWithoutValues returns "" if the error's own text can stay.
func (f *findings) textWithoutValues(err error) string {
	if f.deciding == nil && reflect.TypeOf(withoutWrappers(err)) != plainType {
		s := factSearch{isForRefusals: true}
		s.visit(err)
		f.refusals = s.refusals
	}
	failure := f.refusals.failure
	if message, hasDocument := messageBeforeDocument(failure); hasDocument {
		return message
	} else if failure != nil && f.refusals.count > 0 {
		return textOf(failure)
	}
	return f.refusals.text
}

// note takes what an error itself says, after the search has visited its causes.
func (r *refusals) note(err error, said *statement, wrapsRefusal bool) {
	shape := shapeOf(reflect.TypeOf(err))
	_, isOfNetwork := err.(*net.OpError)
	switch {
	case shape.numbers.has(said.number):
		r.add(shape.qualifiedName + ": error " + strconv.Itoa(said.number))
	case isClientErrorState(said.sqlstate) && !said.fatal:
		r.add(shape.qualifiedName + ": SQLSTATE " + said.sqlstate)
	case quotingTypes[shape.qualifiedName]:
		r.add(shape.qualifiedName)
	case r.failure == nil && !wrapsRefusal && (shape.numbers != nil || said.sqlstate != "" || isOfNetwork):
		r.failure = err
	}
}

func (r *refusals) add(text string) { r.count, r.text = r.count+1, cmp.Or(r.text, text) }

// messageBeforeDocument is for a write error of MongoDB, whose driver appends Details to the text.
func messageBeforeDocument(err error) (message string, hasDocument bool) {
	if err == nil || shapeOf(reflect.TypeOf(err)).numbers != mongoNumbers {
		return "", false
	}
	value := reflect.ValueOf(err)
	details, index := fieldOf(value, "Details"), fieldOf(value, "Index")
	return fieldOf(value, "Message").String(), index.IsValid() && details.Kind() == reflect.Slice && details.Len() > 0
}
