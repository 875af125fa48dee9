<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Belay: lock manager</short>
  <description>The kernel's lock manager (DLM), for GFS2 and shared volume groups. Open it only to the other hosts.</description>
  <port protocol="tcp" port="21064"/>
</service>
