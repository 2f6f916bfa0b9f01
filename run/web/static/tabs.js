// The tabs of a run's page. The URL's fragment selects one, so that it can be linked and survives a reload.

// showTabs shows the panel that the fragment names or that contains its element, and calls onShow with the panel's name.
export function showTabs(onShow) {
  const panels = [...document.querySelectorAll('[data-tab]')];
  const select = () => {
    const name = location.hash.slice(1);
    const target = document.getElementById(name);
    const selected = panels.find(p => p.dataset.tab === name) ?? target?.closest('[data-tab]') ?? panels.find(p => !p.hidden);
    for (const panel of panels) panel.hidden = panel !== selected;
    for (const link of document.querySelectorAll('.tabs a')) {
      link.ariaCurrent = link.hash === `#${selected.dataset.tab}` ? 'page' : null;
    }
    target?.scrollIntoView();
    onShow(selected.dataset.tab);
  };
  addEventListener('hashchange', select);
  select();
}
