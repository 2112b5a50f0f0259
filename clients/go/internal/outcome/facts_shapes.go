package outcome

import (
	"cmp"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"sync"
)

// This file finds out by reflection which fields and methods of an error's type can hold facts,
// such as a status or a code. That works for any SDK without importing it, and is cached for each
// type. facts_values.go reads the values.

// A role says which fact a field, a method or a key can have. The members of a value are read in
// this order, so the most specific code comes first.
type role int

const (
	roleStatus role = iota + 1
	roleSQLState
	roleSeverity
	roleLocalSeverity // PostgreSQL can translate it.
	roleNumber
	roleWriteErrors
	roleCancellationReasons
	roleCode // A text, a code of RPC, a status if the shape is about HTTP, or else a number.
	roleReason
	roleType
	roleState // A text or a status.
	roleHeader
	roleRetryMillis
	roleRetrySeconds
	rolePart  // A response, or a body.
	roleCause // An error, a text or a part.
)

// roles has the names that SDKs use, in the form of plainName.
var roles = func() map[string]role {
	byName := map[string]role{}
	for role, names := range map[role]string{
		roleStatus:              "statuscode httpstatuscode httpstatus httpcode responsestatuscode",
		roleSQLState:            "sqlstate",
		roleSeverity:            "severityunlocalized",
		roleLocalSeverity:       "severity",
		roleNumber:              "number extendedcode",
		roleWriteErrors:         "writeerror writeerrors writeconcernerror writeconcernerrors",
		roleCancellationReasons: "cancellationreasons",
		roleCode:                "code errorcode errcode",
		roleReason:              "reason",
		roleType:                "type errortype",
		roleState:               "status",
		roleHeader:              "header headers responseheader responseheaders meta",
		roleRetryMillis:         "retryafterms",
		roleRetrySeconds:        "retryafter retryafterseconds retrydelay",
		rolePart: "response resp rawresponse httpresponse lastresponse errstatus errors errorcause details " +
			"body responsebody payload data event rawjson",
		roleCause: "err error cause origerr",
	} {
		for name := range strings.FieldsSeq(names) {
			byName[name] = role
		}
	}
	return byName
}()

func plainName(name string) string {
	return strings.TrimPrefix(strings.ToLower(strings.ReplaceAll(name, "_", "")), "get")
}

// A shape says where the values of a type can have facts.
type shape struct {
	// The results of the functions with the same names.
	qualifiedName, exportedName string
	statusPath                  []int

	members []member
	// The Code of the type is an HTTP status. Otherwise it can be of SMTP, a database or a process.
	isAboutHTTP bool
	isGRPC      bool
	// The Code can be a SQLSTATE: the type has a Severity, or the Details and Hint of PostgREST.
	hasStateAsCode bool
	// The type can have a SQLSTATE, or the number of a known database.
	isOfDatabase bool
	types        typeList
	// numbers is nil unless the type is that of a known database with numbers.
	numbers *clientErrorNumbers
	// driver is 0 unless the type has facts outside its members.
	driver driver
}

// A member is a field, or else a method without arguments.
type member struct {
	role      role
	field     []int
	method    reflect.Value
	valueType reflect.Type
}

var errorType = reflect.TypeFor[error]()

// getterLibraries have facts only behind getters that could have effects on a program's own types.
var getterLibraries = []string{
	"connectrpc.com/", "github.com/bufbuild/connect-go", "github.com/googleapis/gax-go", "github.com/Azure/",
}

func isOfGetterLibrary(t reflect.Type) bool {
	path := withoutPointer(t).PkgPath()
	// Stainless generates this package for many SDKs, such as those of OpenAI and Anthropic.
	if _, canDump := t.MethodByName("DumpResponse"); canDump && strings.HasSuffix(path, "/internal/apierror") {
		return true
	}
	return slices.ContainsFunc(getterLibraries, func(prefix string) bool { return strings.HasPrefix(path, prefix) })
}

// shapes has at most one entry for each type of the program.
var shapes sync.Map

func shapeOf(t reflect.Type) *shape {
	if known, ok := shapes.Load(t); ok {
		return known.(*shape)
	}
	s := &shape{qualifiedName: qualifiedName(t), exportedName: exportedName(t)}
	if target := withoutPointer(t); target.Kind() == reflect.Struct {
		s.addFields(target)
		s.statusPath = statusPath(target)
	}
	if t.Implements(errorType) {
		s.addGetters(t)
		s.types, s.driver = typesOf(t), driverOf(t)
		s.numbers = clientErrorNumbersOf(s.types)
		s.isOfDatabase = s.hasStateAsCode || s.numbers != nil ||
			slices.ContainsFunc(s.members, func(m member) bool { return m.role == roleSQLState })
	}
	slices.SortStableFunc(s.members, func(a, b member) int { return cmp.Compare(a.role, b.role) })
	shapes.Store(t, s)
	return s
}

// addGetters gives MethodByName only constants. With a variable, the linker would keep each
// exported method of the whole program.
func (s *shape) addGetters(t reflect.Type) {
	add := func(method reflect.Method, exists bool) {
		if exists && method.Type.NumIn() == 1 && method.Type.NumOut() == 1 {
			s.members = append(s.members, member{role: roles[plainName(method.Name)], method: method.Func, valueType: method.Type.Out(0)})
		}
	}
	add(t.MethodByName("StatusCode"))
	add(t.MethodByName("GetStatusCode"))
	add(t.MethodByName("HTTPStatusCode"))
	add(t.MethodByName("GetHTTPStatusCode"))
	add(t.MethodByName("HTTPStatus"))
	add(t.MethodByName("HTTPCode"))
	add(t.MethodByName("Status"))
	add(t.MethodByName("Code"))
	add(t.MethodByName("GetCode"))
	add(t.MethodByName("ErrorCode"))
	add(t.MethodByName("SQLState"))
	add(t.MethodByName("Header"))
	add(t.MethodByName("Headers"))
	add(t.MethodByName("RetryAfter"))
	add(t.MethodByName("Cause"))
	add(t.MethodByName("OrigErr"))
	if isOfGetterLibrary(t) {
		add(t.MethodByName("Reason"))
		add(t.MethodByName("Type"))
		add(t.MethodByName("Meta"))
		add(t.MethodByName("Response"))
		add(t.MethodByName("RawJSON"))
	}
	_, s.isGRPC = t.MethodByName("GRPCStatus")
	_, isOfGoSwagger := t.MethodByName("IsClientError")
	s.isAboutHTTP = s.isAboutHTTP || isOfGoSwagger
}

func (s *shape) addFields(t reflect.Type) {
	s.isAboutHTTP = strings.Contains(strings.ToLower(plainTypeName(t)), "http")
	var hasDetails, hasHint bool
	for _, field := range reflect.VisibleFields(t) {
		name, kind := plainName(field.Name), field.Type.Kind()
		isStatusText := name == "status" && kind == reflect.String
		s.isAboutHTTP = s.isAboutHTTP || isStatusText || slices.Contains([]string{"body", "header", "headers"}, name)
		hasDetails, hasHint = hasDetails || name == "details", hasHint || name == "hint"
		s.hasStateAsCode = s.hasStateAsCode || name == "severity" || (hasDetails && hasHint)
		if field.Anonymous && roles[name] == roleWriteErrors {
			continue // The field is an embedded base, whose fields are visible.
		}
		if field.Type == reflect.TypeFor[*http.Response]() {
			s.members = append(s.members, member{role: rolePart, field: field.Index, valueType: field.Type})
		} else if roles[name] != 0 && (field.IsExported() || kind == reflect.Int || kind == reflect.String) {
			// Other private fields, such as maps, can need a lock.
			s.members = append(s.members, member{role: roles[name], field: field.Index, valueType: field.Type})
		}
	}
}

// isStored reports whether a field of the owner has the value that the getter would return.
func (s *shape) isStored(getter *member, owner reflect.Value) bool {
	for _, m := range s.members {
		if m.field != nil && m.role == getter.role && m.valueType == getter.valueType {
			if value := m.of(owner); value.IsValid() && !value.IsZero() {
				return true
			}
		}
	}
	return false
}

// of returns an invalid value if the member is behind a nil pointer, or panics.
func (m *member) of(owner reflect.Value) (value reflect.Value) {
	defer func() { _ = recover() }()
	if m.field == nil {
		return m.method.Call([]reflect.Value{owner})[0]
	}
	value, _ = reflect.Indirect(owner).FieldByIndexErr(m.field)
	return value
}

func withoutPointer(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

// plainTypeName lacks the package and the type arguments.
func plainTypeName(t reflect.Type) string {
	name, _, _ := strings.Cut(withoutPointer(t).Name(), "[")
	return name
}
