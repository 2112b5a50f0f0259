package outcome

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
)

// This file recognizes the errors of database drivers and caches that the general search for facts
// cannot read.

const (
	capitals       = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
	sqlstateLength = 5
)

// sentinels has the facts of errors that are values without a type of their own. The client imports
// no driver, so it knows them by their whole texts.
var sentinels = func() map[string]*Facts {
	byText := map[string]*Facts{}
	for name, text := range map[typeList]string{
		"sql.ErrNoRows":                   "sql: no rows in result set",
		"pgx.ErrNoRows":                   "no rows in result set",
		"pg.ErrNoRows":                    "pg: no rows in result set",
		"gorm.ErrRecordNotFound":          "record not found",
		"gorm.ErrDuplicatedKey":           "duplicated key not allowed",
		"gorm.ErrForeignKeyViolated":      "violates foreign key constraint",
		"gorm.ErrCheckConstraintViolated": "violates check constraint",
		"mongo.ErrNoDocuments":            "mongo: no documents in result",
		"redis.Nil":                       "redis: nil",
		"redis.TxFailedErr":               "redis: transaction failed",
		"redis.ErrNil":                    "redigo: nil returned",
		"rueidis.Nil":                     "redis nil message",
		"valkey.Nil":                      "valkey nil message",
		"redislock.ErrNotObtained":        "redislock: not obtained",
		"cache.ErrCacheMiss":              "cache: key is missing",
		"memcache.ErrCacheMiss":           "memcache: cache miss",
		"memcache.ErrNotStored":           "memcache: item not stored",
		"memcache.ErrCASConflict":         "memcache: compare-and-swap conflict",
		"memcache.ErrMalformedKey":        "malformed: key is too long or contains invalid characters",
	} {
		byText[text] = &Facts{types: name}
	}
	return byText
}()

// sentinelFacts returns nil for any other text.
func sentinelFacts(text string) *Facts {
	if !canBeKnown(text) {
		return nil
	}
	return sentinels[text]
}

// A driver is a library whose errors have facts that no role finds.
type driver int

const (
	driverWithTexts driver = iota + 1
	driverBun
	driverSQLServer
	driverOpenSearch
)

var drivers = map[string]driver{
	"redis.Error":                    driverWithTexts,
	"rueidis.RedisError":             driverWithTexts,
	"valkey.ValkeyError":             driverWithTexts,
	"pgx.proxyError":                 driverWithTexts,
	"pgdriver.Error":                 driverBun,
	"mssql.Error":                    driverSQLServer,
	"opensearchapi.PartialBulkError": driverOpenSearch,
}

// driverOf returns 0 for any other type.
func driverOf(t reflect.Type) driver {
	if _, isOfGoRedis := t.MethodByName("RedisError"); isOfGoRedis {
		return driverWithTexts
	}
	return drivers[qualifiedName(t)]
}

func (r *reading) readDriver(of driver, err error) {
	switch of {
	case driverWithTexts:
		r.readText(textOf(err))
	case driverBun:
		if response, ok := err.(interface{ Field(byte) string }); ok {
			r.sqlstate = sqlstateOf(reflect.ValueOf(response.Field('C')))
			r.severity = cmp.Or(response.Field('V'), response.Field('S'))
		}
	case driverSQLServer:
		r.readBatchErrors(fieldOf(reflect.ValueOf(err), "All"))
	case driverOpenSearch:
		r.readBulkItems(fieldOf(reflect.ValueOf(err), "FailedItems"))
	}
}

// readText finds a sentinel, or the code with which an error of Redis begins.
func (r *reading) readText(text string) {
	if known := sentinelFacts(text); known != nil {
		r.types = known.types
	} else if word, _, _ := strings.Cut(text, " "); strings.Trim(word, capitals) == "" {
		r.codes.add(word)
	}
}

// readBatchErrors collects all errors of a batch of SQL Server. The driver's error has the number
// of the last one, and the texts of all.
func (r *reading) readBatchErrors(all reflect.Value) {
	for _, element := range elementsOf(all) {
		// A message is no error up to the class 10, such as "The statement has been terminated".
		if numberOf(fieldOf(element, "Class")) > 10 {
			if err, ok := element.Interface().(error); ok {
				r.innerErrors = append(r.innerErrors, err)
			}
		}
	}
}

// readBulkItems takes each status once, because a bulk request can have thousands of items.
func (r *reading) readBulkItems(items reflect.Value) {
	for _, item := range elementsOf(items) {
		var said statement
		if status := int(numberOf(fieldOf(item, "Status"))); isStatus(status) {
			said.status = status
		}
		if !slices.Contains(r.items, said) {
			r.items = append(r.items, said)
		}
	}
}

// sqlstateOf takes a text, or the array of MySQL's driver. It returns "" for an invalid value.
func sqlstateOf(value reflect.Value) (text string) {
	if value.Kind() == reflect.String {
		text = value.String()
	} else if value.Type() == reflect.TypeFor[[sqlstateLength]byte]() && value.CanInterface() {
		letters := value.Interface().([sqlstateLength]byte)
		text = string(letters[:])
	}
	if len(text) != sqlstateLength || strings.Trim(text, capitals+"0123456789") != "" {
		return ""
	}
	return strings.Clone(text)
}

// readWriteErrors collects the errors inside one of MongoDB. A bulk write can have thousands, so
// only the first of each code counts.
func (r *reading) readWriteErrors(value reflect.Value) {
	seen := map[float64]bool{}
	for _, element := range elementsOf(value) {
		code := codeField(element)
		if !code.IsValid() || seen[numberOf(code)] || !element.CanInterface() {
			continue
		}
		if err, ok := element.Interface().(error); ok {
			seen[numberOf(code)], r.innerErrors = true, append(r.innerErrors, err)
		}
	}
}

// readCancellationReasons takes the codes of the failed parts of a transaction of DynamoDB.
func (r *reading) readCancellationReasons(value reflect.Value) {
	for _, reason := range elementsOf(value) {
		if code := codeField(reason); code.Kind() == reflect.String && code.String() != "None" {
			r.codes.add(code.String())
		}
	}
}

// elementsOf returns the values of a slice or a map, or else the value itself.
func elementsOf(value reflect.Value) (elements []reflect.Value) {
	switch value.Kind() {
	case reflect.Slice:
		for index := range value.Len() {
			elements = append(elements, value.Index(index))
		}
	case reflect.Map:
		for entry := value.MapRange(); entry.Next(); {
			elements = append(elements, entry.Value())
		}
	default:
		elements = append(elements, value)
	}
	return elements
}

// codeField returns an invalid value if the owner has no such field.
func codeField(owner reflect.Value) reflect.Value {
	if owner = content(owner); owner.Kind() == reflect.Struct {
		for _, member := range shapeOf(owner.Type()).members {
			if member.role == roleCode && member.field != nil {
				return content(member.of(owner))
			}
		}
	}
	return reflect.Value{}
}

// fieldOf returns an invalid value if the owner is no struct with such a field.
func fieldOf(owner reflect.Value, name string) reflect.Value {
	if owner = content(owner); owner.Kind() != reflect.Struct {
		return reflect.Value{}
	}
	return content(owner.FieldByName(name))
}
