"""Defines the size limits for uploaded tables."""

FILE_BYTES_MAX = 32 << 20
UNPACKED_BYTES_MAX = 96 << 20  # for a whole workbook
STYLES_BYTES_MAX = 4 << 20  # for each part of a workbook that is not streamed
PACKING_RATIO_MAX = 100  # real tables compress far less
PACKING_FREE_BYTES = 1 << 20  # up to this unpacked size, any compression ratio is allowed
FILLED_LINES_MAX = 110_000  # the largest bulk batch, plus titles and subtotals
LINES_MAX = 1_048_576  # including empty lines; a spreadsheet's own maximum
COLUMNS_MAX = 128
CELLS_MAX = 4_000_000
LINE_CHARACTERS_MAX = 65_536
HEADER_LINE_MAX = 30  # the header must be within this many lines, because titles may precede it
SHEETS_MAX = 64
STREAMED_SCALE = 10  # a table that is not kept whole may have this many times the bytes, filled lines and cells
PROBLEMS_MAX = 20  # the most problems that are printed
