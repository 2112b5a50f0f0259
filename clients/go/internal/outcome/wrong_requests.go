package outcome

import "slices"

// This file is a copy of tests/conformance/wrong-requests.json. It decides only reasons: the
// cluster decides what a failure means.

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
