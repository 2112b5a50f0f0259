package outcome

import (
	"slices"
	"strconv"
	"strings"
)

// This file knows wrong requests, for reasons, holds and the offline breaker. Otherwise the cluster
// decides what a failure means. The lists copy tests/conformance/wrong-requests.json.

var wrongRPCCodes = []string{"ABORTED", "ALREADY_EXISTS", "FAILED_PRECONDITION", "INVALID_ARGUMENT", "NOT_FOUND", "OUT_OF_RANGE"}

// The codes with which providers refuse the key of a service, without case and underscores.
var revokedKeys = []string{
	"accessdeniedexception", "apikeyexpired", "apikeyinvalid", "authenticationerror", "expiredtoken",
	"expiredtokenexception", "invalidapikey", "invalidclient", "invalidsignatureexception", "invalidtoken",
	"keyinvalid", "unrecognizedclientexception",
}

// IsWrongRequest reports whether the dependency has answered, and has refused only this request.
// A failure without facts is one that the program has stated. Only the adaptive policy reads its class.
func (f *Failure) IsWrongRequest(isAdaptive bool) bool {
	switch {
	case f.RetryAfter > 0:
		return false
	case f.Facts == nil:
		return isAdaptive && f.Class != "401" && f.Class != "403" &&
			(slices.Contains(wrongRPCCodes, f.Class) || (len(f.Class) == 3 && isWrongStatus(numberOfClass(f.Class))))
	case f.Facts.members != nil:
		return !slices.ContainsFunc(f.Facts.members, func(member chainFacts) bool { return !member.isWrongRequest() })
	}
	return f.Facts.isWrongRequest()
}

func numberOfClass(class string) int {
	number, _ := strconv.Atoi(class) // Any other class gives 0.
	return number
}

func isWrongStatus(status int) bool {
	return status >= 400 && status < 500 && status != 408 && status != 429
}

func isRevokedKey(code string) bool {
	return code != "" && slices.Contains(revokedKeys, strings.ToLower(strings.ReplaceAll(code, "_", "")))
}

func (f chainFacts) isWrongRequest() bool {
	if f.timeout || f.network || f.fatal || f.retry.isStated {
		return false
	} else if f.status != 0 {
		return isWrongStatus(f.status) && !slices.ContainsFunc(f.codes[:], isRevokedKey)
	}
	return isWrongState(f.sqlstate) || wrongNumbersOf(f.types).has(f.number) ||
		slices.ContainsFunc(f.codes[:], func(code string) bool { return slices.Contains(wrongRPCCodes, code) }) ||
		slices.ContainsFunc(f.types.names(), func(name string) bool { return quotingTypes[name] || isSentinel(name) })
}

// isSentinel reports whether this is the name of one of sentinels, which all are wrong requests.
func isSentinel(name string) bool {
	for _, known := range sentinels {
		if string(known.types) == name {
			return true
		}
	}
	return false
}

var (
	// A SQLSTATE of two characters stands for its class.
	wrongStates = []string{"02000", "P0002", "23", "40002", "44000", "22", "40001", "40P01"}
	otherStates = []string{"22000", "2200H"}

	mysqlNumbers = &wrongNumbers{listed: []int{
		1329, 1022, 1048, 1062, 1169, 1216, 1217, 1364, 1369, 1451, 1452, 1557, 1586, 1761, 1762, 1859, 3819, 4025,
		1139, 1263, 1264, 1265, 1267, 1292, 1365, 1366, 1367, 1406, 1411, 1416, 1441, 1690, 3140, 1213, 3572,
	}}
	sqliteNumbers = &wrongNumbers{listed: []int{19, 18, 20}, areExtended: true}
	mongoNumbers  = &wrongNumbers{listed: []int{
		121, 11000, 11001, 12582, 2, 14, 28, 40, 52, 53, 66, 241, 10334, 16755, 51091, 112,
	}}
	sqlServerNumbers = &wrongNumbers{listed: []int{
		515, 547, 2601, 2627, 220, 232, 241, 242, 245, 248, 2628, 8114, 8115, 8134, 8152, 8169, 1205, 3960,
	}}
)

// numbersByType says whose number an error has.
var numbersByType = map[string]*wrongNumbers{
	"mysql.MySQLError":        mysqlNumbers,
	"sqlite3.Error":           sqliteNumbers,
	"sqlite.Error":            sqliteNumbers,
	"mongo.CommandError":      mongoNumbers,
	"mongo.WriteError":        mongoNumbers,
	"mongo.WriteConcernError": mongoNumbers,
	"mssql.Error":             sqlServerNumbers,
}

// wrongNumbers are the numbers with which one database refuses a request as wrong.
type wrongNumbers struct {
	listed []int
	// The low byte of a number is the listed one.
	areExtended bool
}

// wrongNumbersOf returns nil if no type is that of a known database.
func wrongNumbersOf(types typeList) *wrongNumbers {
	for _, name := range types.names() {
		if numbers := numbersByType[name]; numbers != nil {
			return numbers
		}
	}
	return nil
}

func (n *wrongNumbers) has(number int) bool {
	if n != nil && n.areExtended {
		number &= 0xff
	}
	return n != nil && slices.Contains(n.listed, number)
}

func isWrongState(sqlstate string) bool {
	return sqlstate != "" && !slices.Contains(otherStates, sqlstate) &&
		(slices.Contains(wrongStates, sqlstate) || slices.Contains(wrongStates, sqlstate[:2]))
}
