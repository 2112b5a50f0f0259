package outcome

import (
	"slices"
	"strconv"
	"strings"
)

// This file recognizes client errors, such as a 404 or a duplicate key, without asking the cluster.
// Holds and the offline breaker must not count them, and a reason must not repeat their texts,
// which can quote stored values. For all other purposes, the cluster classifies failures.

// IsClientError reports whether the dependency has answered, and has refused only this request.
// A failure without facts is one that the program has stated. Only the adaptive policy reads its class.
func (f *Failure) IsClientError(isAdaptive bool) bool {
	switch {
	case f.RetryAfter > 0:
		return false
	case f.Facts == nil:
		return isAdaptive && f.Class != "401" && f.Class != "403" &&
			(slices.Contains(grpcCodes, f.Class) || (len(f.Class) == 3 && isClientErrorStatus(numberOfClass(f.Class))))
	case f.Facts.members != nil:
		return !slices.ContainsFunc(f.Facts.members, func(member chainFacts) bool { return !member.isClientError() })
	}
	return f.Facts.isClientError()
}

func numberOfClass(class string) int {
	number, _ := strconv.Atoi(class) // Any other class gives 0.
	return number
}

func isClientErrorStatus(status int) bool {
	return status >= 400 && status < 500 && status != 408 && status != 429
}

func isRevokedKey(code string) bool {
	return code != "" && slices.Contains(revokedKeys, strings.ToLower(strings.ReplaceAll(code, "_", "")))
}

func (f chainFacts) isClientError() bool {
	if f.timeout || f.network || f.fatal || f.retry.isStated {
		return false
	} else if f.status != 0 {
		return isClientErrorStatus(f.status) && !slices.ContainsFunc(f.codes[:], isRevokedKey)
	}
	return isClientErrorState(f.sqlstate) || clientErrorNumbersOf(f.types).has(f.number) ||
		slices.ContainsFunc(f.codes[:], func(code string) bool { return slices.Contains(grpcCodes, code) }) ||
		slices.ContainsFunc(f.types.names(), func(name string) bool { return quotingTypes[name] || isSentinel(name) })
}

// isSentinel reports whether this is the name of one of sentinels, which all are client errors.
func isSentinel(name string) bool {
	for _, known := range sentinels {
		if string(known.types) == name {
			return true
		}
	}
	return false
}

var (
	mysqlNumbers     = &clientErrorNumbers{listed: mysqlErrors}
	sqliteNumbers    = &clientErrorNumbers{listed: sqliteErrors, areExtended: true}
	mongoNumbers     = &clientErrorNumbers{listed: mongodbErrors}
	sqlServerNumbers = &clientErrorNumbers{listed: sqlServerErrors}
)

// numbersByType says whose number an error has.
var numbersByType = map[string]*clientErrorNumbers{
	"mysql.MySQLError":        mysqlNumbers,
	"sqlite3.Error":           sqliteNumbers,
	"sqlite.Error":            sqliteNumbers,
	"mongo.CommandError":      mongoNumbers,
	"mongo.WriteError":        mongoNumbers,
	"mongo.WriteConcernError": mongoNumbers,
	"mssql.Error":             sqlServerNumbers,
}

// clientErrorNumbers are the numbers with which one database reports a client error.
type clientErrorNumbers struct {
	listed []int
	// The low byte of a number is the listed one.
	areExtended bool
}

// clientErrorNumbersOf returns nil if no type is that of a known database.
func clientErrorNumbersOf(types typeList) *clientErrorNumbers {
	for _, name := range types.names() {
		if numbers := numbersByType[name]; numbers != nil {
			return numbers
		}
	}
	return nil
}

func (n *clientErrorNumbers) has(number int) bool {
	if n != nil && n.areExtended {
		number &= 0xff
	}
	return n != nil && slices.Contains(n.listed, number)
}

func isClientErrorState(sqlstate string) bool {
	return sqlstate != "" && !slices.Contains(otherSQLStates, sqlstate) &&
		(slices.Contains(sqlstates, sqlstate) || slices.Contains(sqlstates, sqlstate[:2]))
}
