"""Writes the workbooks of the import's tests into the current folder. Needs openpyxl and xlwt."""

from datetime import date

import openpyxl
import xlwt

END = date(2031, 3, 31)
HOSTS = [["IP", "Owner", "Until"], ["10.1.0.7", "Köln", END], ["10.1.0.8", None, None, "a remark"]]

book = openpyxl.Workbook()
book.active.append(["Ask the network team"])
for name, rows in {
    "10.1.0.0_24": [[], *HOSTS],
    "Formulas": [["IP", "Owner", "Sum"], ["10.1.0.9", "=A2"], ["#REF!", "it"], ["10.1.0.10", "it", "=1+1"]],
    "Other": [["Adresse"], ["10.1.0.11"]],
}.items():
    sheet = book.create_sheet(name)
    for row in rows:
        sheet.append(row)
book["10.1.0.0_24"].merge_cells("B3:B4")
book["Formulas"].sheet_state = "hidden"
book.save("unknown-header.xlsx")
del book["Other"]
book.save("plan.xlsx")

old = xlwt.Workbook()
sheet = old.add_sheet("10.1.0.0_24")
for number, row in enumerate(HOSTS, 1):
    for column, value in enumerate(row):
        if value:
            sheet.write(number, column, value, xlwt.easyxf(num_format_str="D-MMM-YY"))
sheet.merge(2, 3, 1, 1)
old.save("plan.xls")

sheet.write(65535, 255, "a stray cell")
old.save("far-cell.xls")

old = xlwt.Workbook()
sheet = old.add_sheet("Texts")
for number in range(7680):
    sheet.write(number // 256, number % 256, "é" * 32000)
old.save("repeated-text.xls")
