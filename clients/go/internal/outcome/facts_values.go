package outcome

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file reads the facts of a single error, from the fields and methods that facts_shapes.go has
// found for its type.

const (
	maxPartDepth = 4
	// A larger body is not parsed, and a larger map is not read.
	maxBodyBytes, maxKeys = 4096, 128
)

// rpcNames has the codes of gRPC and Connect in the form of plainName.
var rpcNames = func() map[string]bool {
	names := map[string]bool{}
	for name := range grpcClasses {
		names[plainName(name)] = true
	}
	return names
}()

// A reading collects the statement of one error from its members and their parts.
type reading struct {
	statement
	search *factSearch
	// retryOfField serves if no header has a time.
	retryOfField retryTime
	// The least specific code: Google has INVALID_ARGUMENT there for an invalid key.
	state string
	// The errors that the error has in fields or getters.
	cause       error
	innerErrors []error
	// The failed items of a bulk request, which are no errors.
	items []statement
	// The first of the error's fields for PostgreSQL's severity that has a value.
	severity string
}

func (r *reading) readError(err error) {
	value := reflect.ValueOf(err)
	shape := shapeOf(value.Type())
	r.types = shape.types
	if r.readMembers(value, shape, 0); shape.driver != 0 {
		r.readDriver(shape.driver, err)
	}
	// The errors of a program can have a severity too, but no SQLSTATE.
	r.fatal = r.sqlstate != "" && (r.severity == "FATAL" || r.severity == "PANIC")
	r.codes.add(r.state)
	if r.retry = cmp.Or(r.retry, r.retryOfField); r.status != 0 {
		r.typeName = plainTypeName(value.Type())
	} else if shape.isGRPC {
		if text := textOf(err); strings.HasPrefix(text, grpcPrefix) {
			var found findings
			found.readStatus(text)
			r.codes.add(found.grpcClass)
			r.isRPC, r.timeout = true, found.grpcClass == ClassTimeout
		}
	}
}

func (r *reading) readMembers(owner reflect.Value, shape *shape, depth int) {
	for _, member := range shape.members {
		isNeeded := !r.search.isForRefusals || shape.isOfDatabase || member.role == roleCause || member.role == roleWriteErrors
		if !isNeeded || (member.field == nil && shape.isStored(&member, owner)) {
			continue
		}
		role, value := member.role, member.of(owner)
		if role == roleCode && shape.hasStateAsCode && value.IsValid() && sqlstateOf(value) != "" {
			role = roleSQLState
		}
		r.read(role, value, shape.isAboutHTTP, depth)
	}
}

func (r *reading) read(role role, member reflect.Value, isAboutHTTP bool, depth int) {
	value := content(member)
	if !value.IsValid() {
		return
	}
	if role == roleCause && member.CanInterface() {
		if cause, ok := member.Interface().(error); ok {
			if r.cause == nil {
				r.cause = cause
			}
			return
		}
	}
	switch {
	case role == roleStatus:
		// Exit codes can have this name, too.
		if status := int(numberOf(value)); status >= 400 || http.StatusText(status) != "" {
			r.setStatus(status)
		}
	case role == roleSQLState:
		r.sqlstate = cmp.Or(r.sqlstate, sqlstateOf(value))
	case role == roleSeverity || role == roleLocalSeverity:
		if value.Kind() == reflect.String {
			r.severity = cmp.Or(r.severity, value.String())
		}
	case role == roleNumber:
		r.setNumber(value, depth)
	case role == roleWriteErrors:
		r.readWriteErrors(value)
	case role == roleCancellationReasons:
		r.readCancellationReasons(value)
	case role == roleHeader:
		r.retry = cmp.Or(r.retry, retryOfHeader(headerOf(value)))
	case role == roleRetryMillis:
		r.readRetry(value, time.Millisecond)
	case role == roleRetrySeconds:
		r.readRetry(value, time.Second)
	case role == roleState && value.Kind() == reflect.String:
		r.state = cmp.Or(r.state, value.String())
	case role != rolePart && value.Kind() == reflect.String:
		r.codes.add(value.String())
	case role == rolePart || role == roleCause:
		r.readPart(value, depth+1)
	case (role == roleState || (role == roleCode && isAboutHTTP)) && numberOf(value) >= 400:
		r.setStatus(int(numberOf(value)))
	case role == roleCode:
		if name := nameOfNumber(value); rpcNames[plainName(name)] {
			r.codes.add(name)
			r.isRPC = true
		} else {
			r.setNumber(value, depth)
		}
	}
}

// setNumber takes only a member of the error itself. A number in a body can be the user's data.
func (r *reading) setNumber(value reflect.Value, depth int) {
	if r.number == 0 && depth == 0 && (value.CanInt() || value.CanUint()) {
		if number := numberOf(value); number >= 1 && number <= math.MaxInt32 {
			r.number = int(number)
		}
	}
}

func (r *reading) setStatus(status int) {
	if r.status == 0 && isStatus(status) {
		r.status = status
	}
}

func (r *reading) readRetry(value reflect.Value, unit time.Duration) {
	if value.Type() == reflect.TypeFor[time.Duration]() {
		unit = time.Nanosecond
	}
	if count := numberOf(value); count > 0 {
		r.retryOfField = cmp.Or(r.retryOfField, retryIn(count, unit))
	}
}

// readPart takes only what is in memory, so it consumes no body.
func (r *reading) readPart(part reflect.Value, depth int) {
	if depth > maxPartDepth || !r.search.step() {
		return
	}
	switch kind := part.Kind(); {
	case kind == reflect.Struct && part.Type() == reflect.TypeFor[http.Response]():
		// Another goroutine can use its body.
		r.setStatus(int(part.FieldByName("StatusCode").Int()))
		r.read(roleHeader, part.FieldByName("Header"), false, depth)
	case kind == reflect.Struct:
		r.readMembers(part, shapeOf(part.Type()), depth)
	case kind == reflect.Map:
		keys := textKeys(part)
		roleOf := func(key reflect.Value) role { return roles[plainName(key.String())] }
		keys = slices.DeleteFunc(keys, func(key reflect.Value) bool { return roleOf(key) == 0 })
		slices.SortFunc(keys, func(a, b reflect.Value) int {
			return cmp.Or(cmp.Compare(roleOf(a), roleOf(b)), cmp.Compare(a.String(), b.String()))
		})
		for _, key := range keys {
			r.read(roleOf(key), part.MapIndex(key), false, depth)
		}
	case kind == reflect.String && part.Len() <= maxBodyBytes:
		r.readJSON([]byte(part.String()), depth)
	case kind == reflect.Slice && part.Type().Elem().Kind() == reflect.Uint8 && part.Len() <= maxBodyBytes:
		r.readJSON(part.Bytes(), depth)
	case kind == reflect.Slice && part.Len() > 0:
		r.readPart(content(part.Index(0)), depth)
	}
}

// readJSON is for the SDKs that keep the code only in the text of the body.
func (r *reading) readJSON(text []byte, depth int) {
	if r.codes[0] == "" && len(text) > 0 && text[0] == '{' {
		var body base.Object
		if json.Unmarshal(text, &body) == nil {
			r.readPart(reflect.ValueOf(body), depth)
		}
	}
}

// content is the value behind an interface and a pointer. It is invalid for nil.
func content(value reflect.Value) reflect.Value {
	if value.Kind() == reflect.Interface {
		value = value.Elem()
	}
	return reflect.Indirect(value)
}

// numberOf is 0 for a value that is no number.
func numberOf(value reflect.Value) (number float64) {
	switch {
	case value.CanInt():
		number = float64(value.Int())
	case value.CanUint():
		number = float64(value.Uint())
	case value.CanFloat():
		number = value.Float()
	case value.Kind() == reflect.String:
		number, _ = strconv.ParseFloat(value.String(), 64)
	}
	return number
}

// nameOfNumber is the name of a constant such as connect.CodeNotFound, or "".
func nameOfNumber(value reflect.Value) (name string) {
	defer func() { _ = recover() }()
	if value.CanInt() && !value.CanInterface() {
		// Only a copy of a private field has methods.
		value = reflect.ValueOf(value.Int()).Convert(value.Type())
	}
	if (value.CanInt() || value.CanUint()) && value.CanInterface() {
		if named, ok := value.Interface().(fmt.Stringer); ok {
			return named.String()
		}
	}
	return ""
}

func textKeys(value reflect.Value) []reflect.Value {
	if value.Kind() != reflect.Map || value.Type().Key().Kind() != reflect.String || value.Len() > maxKeys {
		return nil
	}
	return value.MapKeys()
}

// headerOf has the headers for retryOfHeader, from any map with any case of its keys.
func headerOf(value reflect.Value) http.Header {
	header := http.Header{}
	for _, key := range textKeys(value) {
		name := http.CanonicalHeaderKey(key.String())
		if name != "Date" && !strings.HasPrefix(name, "Retry-After") {
			continue
		}
		text := content(value.MapIndex(key))
		if text.Kind() == reflect.Slice && text.Len() > 0 {
			text = content(text.Index(0))
		}
		if text.Kind() == reflect.String {
			header.Set(name, text.String())
		}
	}
	return header
}
