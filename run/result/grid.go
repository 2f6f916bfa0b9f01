package result

// GridPlan records what a grid's file specified when the grid was last run.
type GridPlan struct {
	Requests []string `json:"requests"` // the Record.Request of each attack that the file specifies for this run
}
