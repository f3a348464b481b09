"""Every named maximum of a table."""

FILE_BYTES_MAX = 32 << 20
UNPACKED_BYTES_MAX = 96 << 20  # of a workbook
PACKING_RATIO_MAX, PACKING_FREE_BYTES = (
    100,
    1 << 20,
)  # real tables shrink to a twentieth at best; small ones may do more
FILLED_LINES_MAX = 110_000  # the largest batch, with its titles and subtotals
LINES_MAX = 1_048_576  # empty ones too: all that a spreadsheet has
COLUMNS_MAX = 128
CELLS_MAX = 4_000_000
LINE_CHARACTERS_MAX = 65_536
HEADER_LINE_MAX = 30  # titles may stand above it
SHEETS_MAX = 64
PROBLEMS_MAX = 20  # that are printed
