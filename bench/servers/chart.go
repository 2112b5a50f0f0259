package main

import (
	"fmt"
	"html"
	"math"
	"slices"
	"strings"
)

// Pixels.
const (
	margin, labelWidth, columnWidth = 16, 290, 98
	titleLine, headingLine, topRow  = 28, 62, 86
	rowHeight, lineHeight           = 36, 14
	barHeight, barWidth             = 18, 54
	// Between a bar and its number.
	gap = 4
	// So that the title fits above few columns.
	leastWidth = 720
)

const (
	bramaColor, otherColor = "#0072b2", "#a9b1ba"
	stripeColor            = "#f4f6f8"

	titleStyle = `font-size="16" font-weight="bold"`
	boldStyle  = `font-size="13" font-weight="bold"`
	plainStyle = `font-size="13"`
	smallStyle = `font-size="11" fill="#57606a"`
)

type drawing struct{ strings.Builder }

func (d *drawing) begin(width, height int) {
	fmt.Fprintf(d, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d"`,
		width, height)
	d.WriteString(" font-family=\"sans-serif\">\n")
	d.box(0, 0, width, height, "white")
}

func (d *drawing) end() string { return d.String() + "</svg>\n" }

func (d *drawing) text(x, y int, style, text string) {
	fmt.Fprintf(d, "<text x=\"%d\" y=\"%d\" %s>%s</text>\n", x, y, style, html.EscapeString(text))
}

func (d *drawing) box(x, y, width, height int, color string) {
	fmt.Fprintf(d, "<rect x=\"%d\" y=\"%d\" width=\"%d\" height=\"%d\" fill=\"%s\"/>\n", x, y, width, height, color)
}

// chart gives the good requests as SVG: a row for each scenario, and a bar for each guard.
func chart(s summary) string {
	var columns []guardKind
	for _, name := range s.guards {
		if kind := guardNamed(name); kind.title != "" {
			columns = append(columns, kind)
		}
	}
	notes := []string{"Bold: the best of its row. A queue or a burst in the server allows more than 100."}
	if slices.ContainsFunc(s.late, func(r result) bool { return guardNamed(r.guard).title != "" }) {
		notes = append(notes, "* "+lateNote)
	}
	bottom := topRow + len(s.rows)*rowHeight
	width, height := max(leastWidth, columnAt(len(columns))), bottom+len(notes)*lineHeight+margin

	var d drawing
	d.begin(width, height)
	d.text(margin, titleLine, titleStyle, "Good requests, in % of the possible ones ("+s.describeSeeds()+")")
	for i, kind := range columns {
		d.text(columnAt(i), headingLine, boldStyle, kind.title)
		d.text(columnAt(i), headingLine+lineHeight, smallStyle, kind.subtitle)
	}
	for i, r := range s.rows {
		top := topRow + i*rowHeight
		if i%2 == 0 {
			d.box(0, top, width, rowHeight, stripeColor)
		}
		d.row(top, r, columns)
	}
	for i, note := range notes {
		d.text(margin, bottom+gap+(i+1)*lineHeight, smallStyle, note)
	}
	return d.end()
}

func columnAt(index int) int { return margin + labelWidth + index*columnWidth }

func (d *drawing) row(top int, r row, columns []guardKind) {
	d.text(margin, top+lineHeight+1, plainStyle, r.scenario)
	d.text(margin, top+2*lineHeight+1, smallStyle, r.fault)
	best := 0.0
	for _, kind := range columns {
		best = max(best, math.Round(r.cells[kind.name].good))
	}
	barTop := top + (rowHeight-barHeight)/2
	for i, kind := range columns {
		c, found := r.cells[kind.name]
		if !found {
			continue
		}
		color, style := otherColor, plainStyle
		if kind.isBrama() {
			color = bramaColor
		}
		if math.Round(c.good) == best {
			style = boldStyle
		}
		length := max(1, int(math.Round(barWidth*c.good/100)))
		d.box(columnAt(i), barTop, length, barHeight, color)
		d.text(columnAt(i)+length+gap, barTop+lineHeight, style, fmt.Sprintf("%.0f%s", c.good, c.mark()))
	}
}
