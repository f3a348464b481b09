"""Every named maximum of a table."""

FILE_BYTES_MAX = 32 << 20
UNPACKED_BYTES_MAX = 96 << 20  # of a workbook
STYLES_BYTES_MAX = 4 << 20  # of each part of it that is not streamed
PACKING_RATIO_MAX = 100  # tables of real people shrink far less
PACKING_FREE_BYTES = 1 << 20  # so much may have shrunk by any ratio
FILLED_LINES_MAX = 110_000  # the largest batch, with its titles and subtotals
LINES_MAX = 1_048_576  # empty ones too: all that a spreadsheet has
COLUMNS_MAX = 128
CELLS_MAX = 4_000_000
LINE_CHARACTERS_MAX = 65_536
HEADER_LINE_MAX = 30  # titles may stand above it
SHEETS_MAX = 64
PROBLEMS_MAX = 20  # that are printed
