package outcome

import (
	"context"
	"reflect"
	"strings"
)

const (
	streamWarning = "a guarded call returns a stream and counts as a success, however the stream ends. " +
		"Guard it with Stream, or read it inside ExecuteStream."
	queryWarning = "a guarded call returns a query and is ignored, however the query ends. " +
		"Run and scan it inside the call, and return its error."
)

// unseenWorkOf returns the warning for a type of results, and the test of whether a value deserves
// it. The test is nil if no value does.
func unseenWorkOf(t reflect.Type) (warning string, applies func(result any) bool) {
	always := func(any) bool { return true }
	switch {
	case isStream(t):
		return streamWarning, always
	case isLazyQuery(t):
		return queryWarning, always
	case t.Kind() != reflect.Pointer || t.Elem().Kind() != reflect.Struct:
		return "", nil
	case qualifiedName(t) == "gorm.DB":
		return queryWarning, unfinishedGormTest(t.Elem())
	}
	return "", nil
}

// isStream gives MethodByName only constants, for the reason that addGetters states.
func isStream(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Chan:
		return t.ChanDir() == reflect.RecvDir
	case reflect.Func:
		// An iterator that yields no errors has none to hide.
		return t.CanSeq2() && t.In(0).In(1) == reflect.TypeFor[error]()
	}
	has := func(_ reflect.Method, exists bool) bool { return exists }
	if getter, ok := t.MethodByName("GetStream"); ok && getter.Type.NumOut() == 1 {
		return has(getter.Type.Out(0).MethodByName("Events")) // The event streams of AWS.
	}
	receives := has(t.MethodByName("Recv")) || has(t.MethodByName("Receive")) ||
		(has(t.MethodByName("Next")) && has(t.MethodByName("Close")))
	return (receives && strings.Contains(plainTypeName(t), "Stream")) || has(t.MethodByName("CloseSend"))
}

// isLazyQuery knows the rows of database/sql and pgx, whose errors wait for Scan, and the queries
// of builders such as bun and ent.
func isLazyQuery(t reflect.Type) bool {
	scan, canScan := t.MethodByName("Scan")
	if !canScan || scan.Type.NumIn() < 2 {
		return false
	}
	name, first := plainTypeName(t), scan.Type.In(1)
	return (strings.HasSuffix(name, "Row") && first == reflect.TypeFor[[]any]()) ||
		(strings.HasSuffix(name, "Query") && first == reflect.TypeFor[context.Context]())
}

// unfinishedGormTest accepts a query that has no destination yet, or that keeps an error. The same
// type also stands for connections and finished queries.
func unfinishedGormTest(t reflect.Type) func(any) bool {
	failure, destination := fieldPath(t, "Error"), fieldPath(t, "Statement", "Dest")
	model, clauses := fieldPath(t, "Statement", "Model"), fieldPath(t, "Statement", "Clauses")
	return func(result any) bool {
		has := func(path []int) bool {
			field := fieldAt(result, path)
			return field.IsValid() && !field.IsZero() && (field.Kind() != reflect.Map || field.Len() > 0)
		}
		return has(failure) || (!has(destination) && (has(model) || has(clauses)))
	}
}

// fieldPath returns nil if the type lacks one of the nested fields.
func fieldPath(t reflect.Type, names ...string) (path []int) {
	for _, name := range names {
		if t = withoutPointer(t); t.Kind() != reflect.Struct {
			return nil
		}
		field, exists := t.FieldByName(name)
		if !exists {
			return nil
		}
		t, path = field.Type, append(path, field.Index...)
	}
	return path
}

// fieldAt returns an invalid value if the path is nil, or leads through a nil pointer.
func fieldAt(value any, path []int) (field reflect.Value) {
	if owner := reflect.Indirect(reflect.ValueOf(value)); owner.IsValid() && path != nil {
		field, _ = owner.FieldByIndexErr(path)
	}
	return field
}

// valueAt is the content of the field that fieldAt finds. It is zero unless that is an exported T.
func valueAt[T any](value any, path []int) (content T) {
	if field := fieldAt(value, path); field.IsValid() && field.CanInterface() {
		content, _ = reflect.TypeAssert[T](field)
	}
	return content
}
