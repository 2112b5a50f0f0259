package main

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// Pixels.
const (
	panelsLeft, panelsTop   = 150, 74
	panelWidth, panelHeight = 350, 92
	panelGap, rowGap        = 22, 34
	axisHeight              = 34
)

const (
	goodColor, wastedColor, rejectedColor = "#2f9e6e", "#d1402f", "#d5d9de"
	// The seconds between two labels of the time axis.
	tickSeconds = 10
	// The highest second fills this part of a panel.
	fullHeight = 0.98
)

// A timeline is the picture of the README: the calls of each second, with a column for each
// scenario and a row for each guard.
type timeline struct {
	drawing
	*options
	// The most calls in one second of any panel.
	highest int
}

// drawTimeline gives the runs of the first seed as SVG.
func drawTimeline(runs []result, o *options) string {
	runs = slices.DeleteFunc(slices.Clone(runs), func(r result) bool { return r.seed != o.seed })
	t := timeline{options: o, highest: 1}
	for _, run := range runs {
		for _, calls := range run.seconds {
			t.highest = max(t.highest, calls.good+calls.wasted+calls.rejected)
		}
	}
	bottom := panelTop(len(o.guards)) - rowGap
	t.begin(max(leastWidth, panelLeft(len(o.scenarios))), bottom+axisHeight)
	t.text(margin, titleLine, titleStyle,
		fmt.Sprintf("Calls over time: %d replicas, %g calls a second", o.replicas, o.rate))
	for row, name := range o.guards {
		for line, text := range guardNamed(name).describe(&o.parameters) {
			style := smallStyle
			if line == 0 {
				style = boldStyle
			}
			t.text(margin, panelTop(row)+panelHeight/2+line*lineHeight-gap, style, text)
		}
	}
	for _, run := range runs {
		column, row := slices.Index(o.scenarios, run.scenario), slices.Index(o.guards, run.guard)
		t.panel(panelLeft(column), panelTop(row), run)
		if row == 0 {
			t.text(panelLeft(column), panelsTop-lineHeight-2*gap, boldStyle, run.story)
			t.axis(panelLeft(column), bottom, run.stretch)
		}
	}
	return t.end()
}

func panelLeft(column int) int { return panelsLeft + column*(panelWidth+panelGap) }
func panelTop(row int) int     { return panelsTop + row*(panelHeight+rowGap) }

// x is the distance of a second of the run from the left edge of a panel.
func (t *timeline) x(second float64) float64 {
	return panelWidth * min(max(second/t.length, 0), 1)
}

// panel stacks the calls of each second. Its sums name the colors, so the picture needs no legend.
func (t *timeline) panel(left, top int, run result) {
	var sum tally
	for _, calls := range run.seconds {
		sum.add(calls)
	}
	t.area(left, top, run, rejectedColor, func(c tally) int { return c.good + c.wasted + c.rejected })
	t.area(left, top, run, wastedColor, func(c tally) int { return c.good + c.wasted })
	t.area(left, top, run, goodColor, func(c tally) int { return c.good })
	for _, second := range []float64{t.from, t.from + t.lasts} {
		fmt.Fprintf(t, "<path d=\"M%.1f %dv%d\" stroke=\"#24292f\" stroke-dasharray=\"3\"/>\n",
			float64(left)+t.x(second), top, panelHeight)
	}
	fmt.Fprintf(t, `<text x="%d" y="%d" font-size="12" font-weight="bold"><tspan fill="%s">%d answered</tspan>`,
		left, top-gap, goodColor, sum.good)
	fmt.Fprintf(t, `<tspan dx="12" fill="%s">%d failed</tspan><tspan dx="12" fill="#8c959f">%d rejected</tspan>`,
		wastedColor, sum.wasted, sum.rejected)
	t.WriteString("</text>\n")
}

func (t *timeline) area(left, top int, run result, color string, count func(tally) int) {
	var path strings.Builder
	bottom := float64(top + panelHeight)
	// The keys of `seconds` count from the start of the fault.
	for second := math.Floor(-t.from); t.from+second < t.length; second++ {
		height := fullHeight * panelHeight * float64(count(run.seconds[int(second)])) / float64(t.highest)
		fmt.Fprintf(&path, "V%.1fH%.1f", bottom-height, float64(left)+t.x(t.from+second+1))
	}
	fmt.Fprintf(t, "<path d=\"M%d %g%sV%[2]gZ\" fill=\"%[4]s\"/>\n", left, bottom, &path, color)
}

func (t *timeline) axis(left, top int, stretch float64) {
	const centered = smallStyle + ` text-anchor="middle"`
	for second := 0.0; second < t.length; second += tickSeconds {
		t.text(left+int(t.x(second)), top+lineHeight, centered, fmt.Sprintf("%g s", second*stretch))
	}
	t.text(left+int(t.x(t.from)), top+2*lineHeight, centered, "fault begins")
	t.text(left+int(t.x(t.from+t.lasts)), top+2*lineHeight, centered, "fault ends")
}
