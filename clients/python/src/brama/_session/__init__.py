"""Watches views, sends reports, registers circuits, and asks for permits.

It does not know how a program guards its work.
"""
